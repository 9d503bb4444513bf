/** The daemon's own process, and Docker's `engine_daemon_*` metrics. */
import { readdirSync, statSync } from 'node:fs'
import { release } from 'node:os'
import { getHeapStatistics } from 'node:v8'
import { openFileLimit } from '../../../network/userspace/limits.ts'
import { cachingCollector, counter, gauge, info } from '../../../monitoring/collector.ts'
import type { MetricSources } from '../metric-sources.ts'

function openReader({ api, eventCounts }: MetricSources) {
  const { engineVersion: version, platform, resources } = api.describe()
  const filesMax = openFileLimit()
  return () => ({ version, platform, resources, filesMax, ...eventCounts })
}

function cpuSeconds(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1e6
}

/** Since Linux 6.2, the directory's size is the number of its entries. */
function countOpenFiles(): number {
  return statSync('/proc/self/fd').size || readdirSync('/proc/self/fd').length
}

/** The counters restart with the daemon. Docker's latency histograms are not exported. */
export const daemonMetrics = cachingCollector('daemon', openReader, [
  info(
    'skein_build_info{version,nodejs_version}',
    'The versions of Skein and Node.js.',
    ({ version }) => ({
      version,
      nodejs_version: process.versions.node,
    }),
  ),
  counter('process_cpu_seconds_total', 'CPU time that the daemon has used.', cpuSeconds),
  gauge('process_resident_memory_bytes', 'Resident memory.', () => process.memoryUsage.rss()),
  gauge('process_open_fds', 'Open file descriptors.', countOpenFiles),
  gauge('process_max_fds', 'The limit on open file descriptors.', ({ filesMax }) => filesMax),
  gauge('process_start_time_seconds', 'When the daemon started, in Unix time.', () =>
    Math.round(performance.timeOrigin / 1000),
  ),
  gauge(
    'nodejs_heap_size_used_bytes',
    'JavaScript heap in use.',
    () => getHeapStatistics().used_heap_size,
  ),
  info(
    'engine_daemon_engine_info{version,architecture,kernel,os_type}',
    'The engine and its platform.',
    ({ version, platform }) => ({
      version,
      architecture: platform.architecture,
      kernel: release(),
      os_type: platform.os,
    }),
  ),
  gauge(
    'engine_daemon_engine_cpus_cpus',
    'Processors available to the node.',
    ({ resources }) => resources.nanoCpus / 1e9,
  ),
  gauge(
    'engine_daemon_engine_memory_bytes',
    'Memory available to the node.',
    ({ resources }) => resources.memoryBytes,
  ),
  counter('engine_daemon_events_total', 'Events emitted.', ({ events }) => events),
  counter(
    'engine_daemon_health_checks_total',
    'Health checks run.',
    ({ healthChecks }) => healthChecks,
  ),
  counter(
    'engine_daemon_health_checks_failed_total',
    'Health checks that failed.',
    ({ failedHealthChecks }) => failedHealthChecks,
  ),
])
