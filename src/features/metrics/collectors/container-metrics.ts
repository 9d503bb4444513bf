/** The containers' resource usage under cAdvisor's names, and their states under Docker's. */
import { ignoreCode } from '../../../base/errors.ts'
import { stateOf } from '../../../containers/container-state.ts'
import type { NodeContainer } from '../../../containers/interfaces.ts'
import { vethName } from '../../../host/kernel-names.ts'
import type { ContainerUsage, NetworkUsage } from '../../../runtime/operations/process-session.ts'
import { cachingCollector, counter, gauge, sample, seconds } from '../../../monitoring/collector.ts'
import type { Labels, Sample } from '../../../monitoring/collector.ts'
import { ContainerLabels } from './container-labels.ts'
import type { MetricSources } from '../metric-sources.ts'

/** The interfaces that Skein creates. A privileged container could add any number of others. */
const INTERFACE_NAME = /^eth\d{1,2}$/

interface Measured {
  readonly labels: ContainerLabels
  readonly usage: ContainerUsage
}

interface Reading {
  readonly running: readonly Measured[]
  readonly interfaces: readonly { readonly labels: Labels; readonly traffic: NetworkUsage }[]
  readonly stoppedCount: number
  readonly atSeconds: number
}

function openReader(sources: MetricSources): () => Promise<Reading> {
  const { api } = sources
  let known = new Map<string, ContainerLabels>()
  const readTraffic = createTrafficReader()
  return async () => {
    const previous = known
    known = new Map()
    const all = api.containers.list()
    const measuring = all.map(async (container) => {
      if (stateOf(container) !== 'running') return undefined
      const cached = previous.get(container.id)
      const labels = cached?.name === container.name ? cached : new ContainerLabels(container)
      known.set(container.id, labels)
      // The container has exited since it was listed.
      const usage = await api.operations.usage(container).catch(ignoreCode('FAILED_PRECONDITION'))
      return usage && { container, labels, usage }
    })
    const running = (await Promise.all(measuring)).filter((measured) => measured !== undefined)
    const hostTraffic = sources.hostTraffic()
    const interfaces = running.flatMap(({ container, labels, usage }) =>
      readTraffic(container, { labels, usage }, hostTraffic).map(([name, traffic]) => ({
        labels: labels.forInterface(name),
        traffic,
      })),
    )
    const atSeconds = Math.floor(api.clock.wallMs() / 1000)
    return { running, interfaces, stoppedCount: all.length - running.length, atSeconds }
  }
}

/**
 * Reading a container's own table of interfaces is slow. A task's networks never change, so once
 * its only interface is known to be a veth, the host's end is looked up in the host's table.
 */
function createTrafficReader() {
  const hasOnlyVeth = new WeakSet<ContainerLabels>()
  return (
    { id, local }: NodeContainer,
    { labels, usage }: Measured,
    hostTraffic: ReadonlyMap<string, NetworkUsage>,
  ): (readonly [name: string, traffic: NetworkUsage])[] => {
    const peer = local === undefined ? hostTraffic.get(vethName(id)) : undefined
    if (peer !== undefined && hasOnlyVeth.has(labels)) {
      return [['eth0', { received: peer.sent, sent: peer.received }]]
    }
    const interfaces = Object.entries(usage.networks).filter(([name]) => INTERFACE_NAME.test(name))
    if (peer !== undefined && interfaces.length === 1) hasOnlyVeth.add(labels)
    return interfaces
  }
}

function each(select: (usage: ContainerUsage) => number | undefined) {
  return ({ running }: Reading): readonly Sample[] =>
    running.map(({ labels, usage }) => sample(labels.common, select(usage)))
}

function eachInterface(side: keyof NetworkUsage) {
  return ({ interfaces }: Reading): readonly Sample[] =>
    interfaces.map(({ labels, traffic }) => sample(labels, traffic[side].bytes))
}

function countStates({ running, stoppedCount }: Reading): readonly Sample[] {
  const pausedCount = running.filter(({ usage }) => usage.isFrozen === true).length
  return [
    sample({ state: 'running' }, running.length - pausedCount),
    sample({ state: 'paused' }, pausedCount),
    sample({ state: 'stopped' }, stoppedCount),
  ]
}

/**
 * Every running container has these series, under cAdvisor's names. Those about throttling and
 * quotas need a CPU limit. There are none for other cgroups, file system usage, packets or swap.
 */
export const containerMetrics = cachingCollector('containers', openReader, [
  counter('container_cpu_usage_seconds_total{cpu}', 'CPU time used.', ({ running }) =>
    running.map(({ labels, usage }) => sample(labels.cpu, seconds(usage.cpuNs, 1e9))),
  ),
  counter(
    'container_cpu_user_seconds_total',
    'CPU time used in user mode.',
    each((usage) => seconds(usage.cpuUserNs, 1e9)),
  ),
  counter(
    'container_cpu_system_seconds_total',
    'CPU time used in kernel mode.',
    each((usage) => seconds(usage.cpuSystemNs, 1e9)),
  ),
  counter(
    'container_cpu_cfs_periods_total',
    'Scheduling periods in which the container ran.',
    each((usage) => usage.cpuLimit?.periods),
  ),
  counter(
    'container_cpu_cfs_throttled_periods_total',
    'Scheduling periods in which the container reached its CPU limit.',
    each((usage) => usage.cpuLimit?.throttledPeriods),
  ),
  counter(
    'container_cpu_cfs_throttled_seconds_total',
    'Time for which the container was throttled.',
    each((usage) => seconds(usage.cpuLimit?.throttledNs, 1e9)),
  ),
  gauge(
    'container_spec_cpu_quota',
    'Microseconds of CPU time allowed per period.',
    each((usage) => usage.cpuLimit?.quotaUs),
  ),
  gauge(
    'container_spec_cpu_period',
    'Length of a scheduling period in microseconds.',
    each((usage) => usage.cpuLimit?.periodUs),
  ),
  gauge(
    'container_memory_usage_bytes',
    'Memory in use, including the page cache.',
    each((usage) => usage.memoryBytes),
  ),
  gauge(
    'container_memory_working_set_bytes',
    'Memory in use, without the inactive page cache.',
    each((usage) => Math.max(0, usage.memoryBytes - usage.memoryCacheBytes)),
  ),
  gauge(
    'container_memory_rss',
    'Anonymous memory in bytes.',
    each((usage) => usage.memoryAnonymousBytes),
  ),
  gauge(
    'container_memory_cache',
    'Page cache in bytes.',
    each((usage) => usage.memoryFileBytes),
  ),
  gauge(
    'container_spec_memory_limit_bytes',
    'The memory limit, or 0 if there is none.',
    each((usage) => usage.memoryLimitBytes ?? 0),
  ),
  gauge(
    'container_threads',
    'Number of threads.',
    each((usage) => usage.processes),
  ),
  counter(
    'container_fs_reads_bytes_total',
    'Bytes read from block devices.',
    each((usage) => usage.readBytes),
  ),
  counter(
    'container_fs_writes_bytes_total',
    'Bytes written to block devices.',
    each((usage) => usage.writtenBytes),
  ),
  counter(
    'container_network_receive_bytes_total{interface}',
    'Bytes received.',
    eachInterface('received'),
  ),
  counter(
    'container_network_transmit_bytes_total{interface}',
    'Bytes sent.',
    eachInterface('sent'),
  ),
  gauge(
    'container_start_time_seconds',
    'When the container started, in Unix time.',
    each(({ startedMs }) => startedMs && Math.floor(startedMs / 1000)),
  ),
  gauge(
    'container_last_seen',
    'When the container was measured, in Unix time.',
    ({ running, atSeconds }) => running.map(({ labels }) => sample(labels.common, atSeconds)),
  ),
  gauge(
    'engine_daemon_container_states_containers{state}',
    'Containers in each state.',
    countStates,
  ),
])
