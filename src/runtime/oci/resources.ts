/**
 * Converts limits and reservations to cgroup settings, in the OCI form that works for v1 and v2.
 */
import { existsSync, readFileSync } from 'node:fs'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { MEMORY_BYTES_MIN } from '../standalone-container.ts'

/** The fields of `linux.resources` (OCI runtime specification) that Skein sets. */
export interface CgroupResources {
  readonly devices: readonly { readonly allow: boolean; readonly access: string }[]
  readonly memory?: {
    readonly limit?: number
    readonly swap?: number
    readonly reservation?: number
  }
  readonly cpu?: { readonly quota?: number; readonly period?: number }
  readonly pids?: { readonly limit: number }
}

/** The cgroup layout and features of this host. */
export interface CgroupInfo {
  /** `hybrid` is version 1 with an extra, mostly empty, version 2 tree. */
  readonly mode: 'v1' | 'v2' | 'hybrid' | 'none'
  /** False if the kernel was booted without the memory controller, as on many ARM boards. */
  readonly limitsMemory: boolean
  /** Whether swap is accounted, so that a memory limit can include it. */
  readonly limitsSwap: boolean
  /** Whether cgroups are mounted read-only, as they are inside a container. */
  readonly isReadOnly: boolean
}

/** The kernel's default CFS period. */
const CPU_PERIOD_US = 100_000
/** The shortest CFS quota that the kernel accepts. */
const CPU_QUOTA_US_MIN = 1_000
const NANO = 1e9

/**
 * Converts a task's resources to cgroup settings. CPU reservations are used only to place tasks on
 * nodes. If they were converted to CPU shares, a task with a small reservation would be slower than
 * a task with none.
 */
export function cgroupResources(
  resources: TaskSpec['Resources'],
  cgroups: CgroupInfo,
): CgroupResources {
  const limits = resources?.Limits
  const reservations = resources?.Reservations
  const memory = cgroups.limitsMemory
    ? {
        ...memoryLimit(limits?.MemoryBytes ?? 0, cgroups),
        ...fieldIfPositive('reservation', reservations?.MemoryBytes),
      }
    : {}
  const cpu = cpuLimit(limits?.NanoCPUs ?? 0)
  const pids = limits?.Pids ?? 0
  return {
    devices: [{ allow: false, access: 'rwm' }],
    ...(Object.keys(memory).length > 0 ? { memory } : {}),
    ...(Object.keys(cpu).length > 0 ? { cpu } : {}),
    ...(pids > 0 ? { pids: { limit: pids } } : {}),
  }
}

/** Detects how cgroups are mounted under `root`. */
export function readCgroupInfo(
  mounts: string = readFileSync('/proc/self/mounts', 'utf8'),
  root = '/sys/fs/cgroup',
): CgroupInfo {
  const rows = mounts.split('\n').map((line) => line.split(' '))
  const unified = rows.some((row) => row[1] === root && row[2] === 'cgroup2')
  const legacy = rows.some((row) => row[2] === 'cgroup' && row[1]?.startsWith(`${root}/`) === true)
  const isReadOnly = rows
    .filter((row) => row[2] === 'cgroup' || row[2] === 'cgroup2')
    .some((row) => row[3]?.split(',').includes('ro') === true)
  if (unified) {
    return { mode: 'v2', limitsMemory: hasMemoryController(root), limitsSwap: true, isReadOnly }
  }
  if (!legacy) return { mode: 'none', limitsMemory: false, limitsSwap: false, isReadOnly }
  const limitsMemory = rows.some((row) => {
    return row[2] === 'cgroup' && row[3]?.split(',').includes('memory') === true
  })
  const hasUnifiedTree = rows.some((row) => row[1] === `${root}/unified` && row[2] === 'cgroup2')
  const limitsSwap = existsSync(`${root}/memory/memory.memsw.limit_in_bytes`)
  return { mode: hasUnifiedTree ? 'hybrid' : 'v1', limitsMemory, limitsSwap, isReadOnly }
}

function hasMemoryController(root: string): boolean {
  const path = `${root}/cgroup.controllers`
  return !existsSync(path) || readFileSync(path, 'utf8').split(/\s/).includes('memory')
}

/**
 * Limits memory and swap together, so that a container over the limit is killed, not swapped out.
 */
function memoryLimit(bytes: number, cgroups: CgroupInfo): { limit?: number; swap?: number } {
  if (bytes <= 0) return {}
  const limit = Math.max(bytes, MEMORY_BYTES_MIN)
  return cgroups.limitsSwap ? { limit, swap: limit } : { limit }
}

function cpuLimit(nanoCpus: number): { quota?: number; period?: number } {
  if (nanoCpus <= 0) return {}
  const quota = Math.max(CPU_QUOTA_US_MIN, Math.round((nanoCpus / NANO) * CPU_PERIOD_US))
  return { quota, period: CPU_PERIOD_US }
}

function fieldIfPositive(name: string, value: number | undefined): Record<string, number> {
  return value === undefined || value <= 0 ? {} : { [name]: value }
}
