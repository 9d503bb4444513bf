/** Converts a container's resource usage to the format of `GET /containers/{id}/stats`. */
import { totalmem } from 'node:os'
import type { ContainerUsage, TrafficCount } from '../../runtime/operations/process-session.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import { ZERO_TIME } from '../../base/clock.ts'

interface UsageJson extends Record<'id' | 'name' | 'read' | 'preread', string> {
  readonly cpu_stats: ReturnType<typeof cpuJson>
  readonly precpu_stats: ReturnType<typeof cpuJson>
  readonly pids_stats: { current?: number }
  readonly blkio_stats: { io_service_bytes_recursive?: Record<string, string | number>[] }
  readonly memory_stats: { usage?: number; limit?: number; stats?: Record<string, number> }
  readonly networks?: Record<string, Record<string, number>>
}

/** One measurement. Clients compute percentages from two consecutive samples. */
export interface UsageSample {
  /** An RFC 3339 timestamp. */
  readonly at: string
  /** Undefined if the container is not running. */
  readonly usage: ContainerUsage | undefined
  /** Total CPU time of all the host's processors, including idle time. */
  readonly hostCpuNs: number
  readonly processors: number
}

export function usageJson(
  { id, name }: NodeContainer,
  current: UsageSample,
  previous: UsageSample | undefined,
): UsageJson {
  const { at, usage } = current
  const common = {
    id,
    name: `/${name}`,
    read: usage === undefined ? ZERO_TIME : at,
    preread: previous?.at ?? ZERO_TIME,
    num_procs: 0,
    storage_stats: {},
    cpu_stats: cpuJson(current),
    precpu_stats: cpuJson(previous),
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
      // Clients subtract one of these from the usage, depending on which cgroup version they
      // assume.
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

const UNTHROTTLED = { periods: 0, throttledPeriods: 0, throttledNs: 0 }

function cpuJson(sample: UsageSample | undefined) {
  const { usage, hostCpuNs = 0, processors = 0 } = sample ?? {}
  const { periods, throttledPeriods, throttledNs } = usage?.cpuLimit ?? UNTHROTTLED
  return {
    cpu_usage: {
      total_usage: usage?.cpuNs ?? 0,
      usage_in_kernelmode: usage?.cpuSystemNs ?? 0,
      usage_in_usermode: usage?.cpuUserNs ?? 0,
    },
    ...(usage === undefined ? {} : { system_cpu_usage: hostCpuNs, online_cpus: processors }),
    throttling_data: { periods, throttled_periods: throttledPeriods, throttled_time: throttledNs },
  }
}

function countJson(direction: 'rx' | 'tx', { bytes, packets, errors, dropped }: TrafficCount) {
  return {
    [`${direction}_bytes`]: bytes,
    [`${direction}_packets`]: packets,
    [`${direction}_errors`]: errors,
    [`${direction}_dropped`]: dropped,
  }
}
