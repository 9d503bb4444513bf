/**
 * Converts limits and reservations to cgroup settings, in the OCI form that works for v1 and v2.
 * Limits that the kernel lacks are left out, because a runtime would refuse to start the container.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { TaskLimits } from '../executor.ts'
import { MEMORY_BYTES_MIN, memoryAndSwapBytes, type LimitKind } from '../standalone-container.ts'
import type { CgroupInfo } from './cgroup-info.ts'
import type { BlockDeviceLimits } from './devices.ts'

/** The limits in `linux.resources` (OCI runtime specification). Empty sections are absent. */
export type CgroupResources = Partial<Record<'memory' | 'cpu' | 'pids' | 'blockIO', object>>

/** The kernel's default CFS period. */
const CPU_PERIOD_US = 100_000
/** The shortest CFS quota that the kernel accepts. */
const CPU_QUOTA_US_MIN = 1_000
const NANO = 1e9

/**
 * Converts a task's limits to cgroup settings. CPU reservations are used only to place tasks on
 * nodes. If they were converted to CPU shares, a task with a small reservation would be slower than
 * a task with none.
 */
export function cgroupResources(
  { resources = {}, kernel = {} }: TaskLimits,
  cgroups: CgroupInfo,
  { weightDevice, ...rates }: BlockDeviceLimits = {},
): CgroupResources {
  const { Limits: limits = {}, Reservations: reservations = {} } = resources
  const { MemoryBytes: memory = 0, NanoCPUs: nanoCpus = 0, Pids: pids = 0 } = limits
  const swappiness = kernel.swappiness ?? resources.MemorySwappiness ?? -1
  const ifEnforced = (kind: LimitKind, fields: Readonly<Record<string, unknown>>): object =>
    cgroups.limits.has(kind) ? withoutUndefined(fields) : {}
  const sections = {
    memory: {
      ...ifEnforced('memory', {
        limit: memoryLimit(memory),
        reservation: reservations.MemoryBytes || undefined,
      }),
      ...ifEnforced('swap', { swap: memoryAndSwapBytes(resources, kernel) || undefined }),
      ...ifEnforced('swappiness', { swappiness: swappiness < 0 ? undefined : swappiness }),
      ...ifEnforced('oomKiller', { disableOOMKiller: kernel.disablesOomKiller }),
    },
    cpu: {
      ...ifEnforced('cpuQuota', cpuLimit(nanoCpus)),
      ...ifEnforced('cpuQuota', { quota: kernel.cpuQuota, period: kernel.cpuPeriod }),
      ...ifEnforced('cpuShares', { shares: kernel.cpuShares }),
      ...ifEnforced('cpuset', { cpus: kernel.cpus, mems: kernel.memoryNodes }),
    },
    pids: ifEnforced('pids', { limit: pids > 0 ? pids : undefined }),
    blockIO: {
      ...ifEnforced('ioWeight', { weight: kernel.blockWeight, weightDevice }),
      ...ifEnforced('ioRate', rates),
    },
  }
  return Object.fromEntries(
    Object.entries(sections).filter(([, fields]) => Object.keys(fields).length > 0),
  )
}

function memoryLimit(bytes: number): number | undefined {
  return bytes > 0 ? Math.max(bytes, MEMORY_BYTES_MIN) : undefined
}

function cpuLimit(nanoCpus: number): { quota?: number; period?: number } {
  if (nanoCpus <= 0) return {}
  const quota = Math.max(CPU_QUOTA_US_MIN, Math.round((nanoCpus / NANO) * CPU_PERIOD_US))
  return { quota, period: CPU_PERIOD_US }
}
