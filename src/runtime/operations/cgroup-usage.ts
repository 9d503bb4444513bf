/**
 * Reads a container's resource usage from its cgroups, version 1 or 2. Paths and limits are looked
 * up once. Source: the kernel's `admin-guide/cgroup-v1/` and `admin-guide/cgroup-v2.rst`.
 */
import { existsSync } from 'node:fs'
import type { Cgroups } from './cgroup.ts'
import { numberAfter, readKernelFile, toNumber } from './kernel-file.ts'
import type { OpenFiles } from './open-files.ts'
import type { ContainerUsage, CpuLimit } from './process-session.ts'

/** `USER_HZ` is 100 on every machine that Node runs on. */
export const NS_PER_TICK = 1e7
const NS_PER_US = 1000
/** cgroup v1 reports a number at least this large when there is no limit. */
const UNLIMITED_BYTES = 2 ** 60

export type ResourceUsage = Omit<ContainerUsage, 'networks' | 'startedMs' | 'isFrozen'>

/** A figure is undefined if its controller is not enabled. */
export type CgroupUsage = { readonly [K in keyof ResourceUsage]-?: ResourceUsage[K] | undefined }

/** Returns a function that measures the cgroups. It must be replaced when the limits change. */
export function cgroupReader(cgroups: Cgroups, files: OpenFiles): () => CgroupUsage {
  const isV1 = cgroups.has('memory') || cgroups.has('cpuacct')
  return isV1 ? readerV1(cgroups, files) : readerV2(cgroups.get('unified'), files)
}

function readerV1(cgroups: Cgroups, files: OpenFiles): () => CgroupUsage {
  const file = (name: string) => existingFile(cgroups.get(name.slice(0, name.indexOf('.'))), name)
  const limitBytes = readNumber(file('memory.limit_in_bytes')) ?? UNLIMITED_BYTES
  const quotaUs = readNumber(file('cpu.cfs_quota_us')) ?? -1
  const quota = { quotaUs, periodUs: readNumber(file('cpu.cfs_period_us')) ?? 0 }
  const paths = {
    cpu: file('cpuacct.usage'),
    times: file('cpuacct.stat'),
    throttling: file('cpu.stat'),
    memory: file('memory.usage_in_bytes'),
    memoryStats: file('memory.stat'),
    pids: file('pids.current'),
    io: file('blkio.throttle.io_service_bytes_recursive'),
  }
  return () => {
    const times = files.read(paths.times)
    const memoryStats = files.read(paths.memoryStats)
    const io = files.read(paths.io)
    return {
      cpuNs: toNumber(files.read(paths.cpu)),
      cpuUserNs: scale(numberAfter(times, 'user '), NS_PER_TICK),
      cpuSystemNs: scale(numberAfter(times, 'system '), NS_PER_TICK),
      cpuLimit: quotaUs > 0 ? parseCpuLimit(quota, files.read(paths.throttling)) : undefined,
      memoryBytes: toNumber(files.read(paths.memory)),
      memoryCacheBytes: numberAfter(memoryStats, 'total_inactive_file '),
      memoryAnonymousBytes: numberAfter(memoryStats, 'total_rss '),
      memoryFileBytes: numberAfter(memoryStats, 'total_cache '),
      memoryLimitBytes: limitBytes < UNLIMITED_BYTES ? limitBytes : undefined,
      processes: toNumber(files.read(paths.pids)),
      // Each device has lines such as `8:0 Read 4096`.
      readBytes: paths.io === undefined ? undefined : sumAfter(io, ' Read '),
      writtenBytes: paths.io === undefined ? undefined : sumAfter(io, ' Write '),
    }
  }
}

function readerV2(directory: string | undefined, files: OpenFiles): () => CgroupUsage {
  const file = (name: string) => existingFile(directory, name)
  const memoryLimitBytes = readNumber(file('memory.max'))
  const [quotaUs, periodUs = 0] = readKernelFile(file('cpu.max')).split(' ').map(toNumber)
  const paths = {
    times: file('cpu.stat'),
    memory: file('memory.current'),
    memoryStats: file('memory.stat'),
    pids: file('pids.current'),
    io: file('io.stat'),
  }
  return () => {
    const times = files.read(paths.times)
    const memoryStats = files.read(paths.memoryStats)
    const io = files.read(paths.io)
    return {
      cpuNs: scale(numberAfter(times, 'usage_usec '), NS_PER_US),
      cpuUserNs: scale(numberAfter(times, 'user_usec '), NS_PER_US),
      cpuSystemNs: scale(numberAfter(times, 'system_usec '), NS_PER_US),
      cpuLimit: quotaUs === undefined ? undefined : parseCpuLimit({ quotaUs, periodUs }, times),
      memoryBytes: toNumber(files.read(paths.memory)),
      memoryCacheBytes: numberAfter(memoryStats, 'inactive_file '),
      memoryAnonymousBytes: numberAfter(memoryStats, 'anon '),
      memoryFileBytes: numberAfter(memoryStats, 'file '),
      memoryLimitBytes,
      processes: toNumber(files.read(paths.pids)),
      // Each device has a line such as `8:0 rbytes=4096 wbytes=0 …`.
      readBytes: paths.io === undefined ? undefined : sumAfter(io, ' rbytes='),
      writtenBytes: paths.io === undefined ? undefined : sumAfter(io, ' wbytes='),
    }
  }
}

/** `stats` is the content of `cpu.stat`, whose versions differ only in the unit of time. */
function parseCpuLimit(quota: Pick<CpuLimit, 'quotaUs' | 'periodUs'>, stats: string): CpuLimit {
  const throttledNs = scale(numberAfter(stats, 'throttled_usec '), NS_PER_US)
  return {
    ...quota,
    periods: numberAfter(stats, 'nr_periods ') ?? 0,
    throttledPeriods: numberAfter(stats, 'nr_throttled ') ?? 0,
    throttledNs: throttledNs ?? numberAfter(stats, 'throttled_time ') ?? 0,
  }
}

function existingFile(directory: string | undefined, name: string): string | undefined {
  const path = `${directory}/${name}`
  return directory !== undefined && existsSync(path) ? path : undefined
}

function readNumber(path: string | undefined): number | undefined {
  return toNumber(readKernelFile(path))
}

function scale(value: number | undefined, factor: number): number | undefined {
  return value === undefined ? undefined : value * factor
}

/** Adds up the numbers that follow each occurrence of `key`. */
function sumAfter(text: string, key: string): number {
  let total = 0
  for (let at = text.indexOf(key); at !== -1; at = text.indexOf(key, at + 1)) {
    total += toNumber(text.slice(at + key.length)) ?? 0
  }
  return total
}
