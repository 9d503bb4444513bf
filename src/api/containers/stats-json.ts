/** What a container takes, as `GET /containers/{id}/stats` says it. */
import { totalmem } from 'node:os'
import type { ContainerUsage, TrafficCount } from '../../runtime/operations/process-session.ts'
import type { NodeContainer } from './container-ports.ts'

/** Two of them make a percentage. */
export interface UsageSample {
  /** RFC 3339 */
  readonly at: string
  /** Undefined: the container does not run. */
  readonly usage: ContainerUsage | undefined
  /** What all processors of the host have worked and rested. */
  readonly hostCpuNs: number
  readonly processors: number
}

const NO_TIME = '0001-01-01T00:00:00Z'

/** `before` is the sample before `now`. */
export function usageJson(
  { id, name }: NodeContainer,
  now: UsageSample,
  before: UsageSample | undefined,
): object {
  const { at, usage } = now
  const common = {
    id,
    name: `/${name}`,
    read: usage === undefined ? NO_TIME : at,
    preread: before?.at ?? NO_TIME,
    num_procs: 0,
    storage_stats: {},
    cpu_stats: cpuJson(now),
    precpu_stats: cpuJson(before),
  }
  if (usage === undefined) {
    return { ...common, pids_stats: {}, blkio_stats: {}, memory_stats: {} }
  }
  const { memoryBytes, memoryCacheBytes, memoryLimitBytes } = usage
  return {
    ...common,
    pids_stats: { current: usage.processes },
    blkio_stats: {
      io_service_bytes_recursive: [
        { major: 0, minor: 0, op: 'read', value: usage.readBytes },
        { major: 0, minor: 0, op: 'write', value: usage.writtenBytes },
      ],
    },
    memory_stats: {
      usage: memoryBytes,
      // Clients subtract one of these, by the version of cgroups that they take it for.
      stats: { inactive_file: memoryCacheBytes, total_inactive_file: memoryCacheBytes },
      limit: memoryLimitBytes ?? totalmem(),
    },
    networks: Object.fromEntries(
      Object.entries(usage.networks).map(([device, { received, sent }]) => {
        return [device, { ...countJson('rx', received), ...countJson('tx', sent) }]
      }),
    ),
  }
}

function cpuJson(sample: UsageSample | undefined): object {
  const { usage, hostCpuNs = 0, processors = 0 } = sample ?? {}
  return {
    cpu_usage: {
      total_usage: usage?.cpuNs ?? 0,
      usage_in_kernelmode: usage?.cpuSystemNs ?? 0,
      usage_in_usermode: usage?.cpuUserNs ?? 0,
    },
    ...(usage === undefined ? {} : { system_cpu_usage: hostCpuNs, online_cpus: processors }),
    throttling_data: { periods: 0, throttled_periods: 0, throttled_time: 0 },
  }
}

function countJson(way: 'rx' | 'tx', { bytes, packets, errors, dropped }: TrafficCount): object {
  return {
    [`${way}_bytes`]: bytes,
    [`${way}_packets`]: packets,
    [`${way}_errors`]: errors,
    [`${way}_dropped`]: dropped,
  }
}
