/**
 * Reads the memory of the machine and of its cgroups, version 1 or 2. Source: the kernel's
 * `admin-guide/cgroup-v1/memory.rst` and `admin-guide/cgroup-v2.rst`.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { numberAfter, readKernelFile, toNumber } from '../../runtime/operations/kernel-file.ts'

const KIB = 1024
/** cgroup v1 reports a number at least this large when there is no limit. */
const UNLIMITED_BYTES = 2 ** 60

const V1 = {
  limit: 'memory.limit_in_bytes',
  noLimit: '-1',
  usage: 'memory.usage_in_bytes',
  events: 'memory.oom_control',
  prefix: 'total_',
}
const V2 = {
  limit: 'memory.max',
  noLimit: 'max',
  usage: 'memory.current',
  events: 'memory.events',
  prefix: '',
}

export interface CgroupMemory {
  /** The memory that the kernel cannot reclaim without swap. It excludes the page cache. */
  readonly usedBytes: number
  readonly swapBytes: number
  /** Infinity if there is no limit. */
  readonly limitBytes: number
  readonly majorFaults: number
  readonly oomKills: number
  /** How often it has run out of memory at its own limit. cgroup v1 does not count that. */
  readonly ownOoms: number
}

export function memoryFiles(cgroup: string): typeof V1 {
  return existsSync(join(cgroup, V1.usage)) ? V1 : V2
}

/** A cgroup that is gone, or that has no memory controller, uses nothing and has no limit. */
export function readCgroupMemory(cgroup: string): CgroupMemory {
  const files = memoryFiles(cgroup)
  const read = (name: string): string => readKernelFile(join(cgroup, name))
  const stats = read('memory.stat')
  const stat = (key: string): number => numberAfter(stats, `${files.prefix}${key} `) ?? 0
  const cacheBytes = stat('active_file') + stat('inactive_file') + stat('slab_reclaimable')
  const limitBytes = toNumber(read(files.limit)) ?? Infinity
  const events = read(files.events)
  return {
    usedBytes: Math.max(0, (toNumber(read(files.usage)) ?? 0) - cacheBytes),
    swapBytes: files === V1 ? stat('swap') : (toNumber(read('memory.swap.current')) ?? 0),
    limitBytes: limitBytes < UNLIMITED_BYTES ? limitBytes : Infinity,
    majorFaults: stat('pgmajfault'),
    oomKills: numberAfter(events, 'oom_kill ') ?? 0,
    ownOoms: numberAfter(events, 'oom ') ?? 0,
  }
}

export interface MachineMemory {
  readonly totalBytes: number
  /** Includes the page cache. */
  readonly freeBytes: number
  readonly freeSwapBytes: number
}

/** `root` is the top of the memory hierarchy, which has a limit if the machine is a container. */
export function readMachineMemory(root: string, proc: string): MachineMemory {
  const info = readKernelFile(join(proc, 'meminfo'))
  const size = (key: string): number => (numberAfter(info, `${key}:`) ?? 0) * KIB
  const { limitBytes, usedBytes } = readCgroupMemory(root)
  return {
    totalBytes: Math.min(size('MemTotal'), limitBytes),
    freeBytes: Math.min(size('MemAvailable'), limitBytes - usedBytes),
    freeSwapBytes: size('SwapFree'),
  }
}
