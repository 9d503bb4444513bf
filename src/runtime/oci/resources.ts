/**
 * Limits and reservations as cgroup settings, in the OCI form that both cgroup versions understand.
 */
import { existsSync, readFileSync } from 'node:fs'
import type { TaskSpec } from '../../store/specs/spec.ts'

/** `linux.resources` of the OCI runtime specification, as far as we set it. */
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

/** The cgroups of this host. */
export interface CgroupFacts {
  /** `hybrid`: version 1 with an extra, mostly empty, version 2 tree. */
  readonly mode: 'v1' | 'v2' | 'hybrid' | 'none'
  /** False where the kernel was started without its memory controller, as on many boards. */
  readonly limitsMemory: boolean
  /** Whether swap is accounted, so that a memory limit can include it. */
  readonly limitsSwap: boolean
  /** Whether they are mounted read-only, as in a container. */
  readonly isReadOnly: boolean
}

/** CFS period, microseconds: the kernel's own default. */
const CPU_PERIOD_US = 100_000
/** The shortest quota that the kernel takes, microseconds. */
const CPU_QUOTA_US_MIN = 1_000
const NANO = 1e9
/** The least memory a container can start with, bytes: Docker's limit. */
const MEMORY_BYTES_MIN = 6 * 1024 * 1024

/**
 * Translates a task's resources. A reservation of processors is a matter of scheduling alone: as
 * shares it would make a task with a small one slower than a task with none.
 */
export function cgroupResources(
  resources: TaskSpec['Resources'],
  facts: CgroupFacts,
): CgroupResources {
  const limits = resources?.Limits
  const reservations = resources?.Reservations
  const memory = facts.limitsMemory
    ? {
        ...memoryLimit(limits?.MemoryBytes ?? 0, facts),
        ...positive('reservation', reservations?.MemoryBytes),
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

/** Looks at how cgroups are mounted under `root`. */
export function readCgroupFacts(
  mounts: string = readFileSync('/proc/self/mounts', 'utf8'),
  root = '/sys/fs/cgroup',
): CgroupFacts {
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
  const extra = rows.some((row) => row[1] === `${root}/unified` && row[2] === 'cgroup2')
  const limitsSwap = existsSync(`${root}/memory/memory.memsw.limit_in_bytes`)
  return { mode: extra ? 'hybrid' : 'v1', limitsMemory, limitsSwap, isReadOnly }
}

function hasMemoryController(root: string): boolean {
  const path = `${root}/cgroup.controllers`
  return !existsSync(path) || readFileSync(path, 'utf8').split(/\s/).includes('memory')
}

/**
 * Memory and swap together are held to the limit: a container over it is killed, not swapped out.
 */
function memoryLimit(bytes: number, facts: CgroupFacts): { limit?: number; swap?: number } {
  if (bytes <= 0) return {}
  const limit = Math.max(bytes, MEMORY_BYTES_MIN)
  return facts.limitsSwap ? { limit, swap: limit } : { limit }
}

function cpuLimit(nanoCpus: number): { quota?: number; period?: number } {
  if (nanoCpus <= 0) return {}
  const quota = Math.max(CPU_QUOTA_US_MIN, Math.round((nanoCpus / NANO) * CPU_PERIOD_US))
  return { quota, period: CPU_PERIOD_US }
}

function positive(name: string, value: number | undefined): Record<string, number> {
  return value === undefined || value <= 0 ? {} : { [name]: value }
}
