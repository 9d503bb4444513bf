/**
 * Measures a container's resource usage from its cgroups (version 1 or 2) or, if it has none, by
 * summing the kernel's statistics for each of its processes. Source: the kernel's
 * `admin-guide/cgroup-v1/`, `admin-guide/cgroup-v2.rst`, proc(5).
 */
import { readlink } from 'node:fs/promises'
import type { ContainerUsage, NetworkUsage, TrafficCount } from './process-session.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { hasErrno, readTextFile } from '../../base/json-file.ts'
import { readCgroupNumber, readCgroupTable, findCgroups } from './cgroup.ts'
import type { Cgroups } from './cgroup.ts'

/** `USER_HZ` is 100 on every machine that Node runs on. */
const NS_PER_TICK = 1e7
const NS_PER_US = 1000
const KIB = 1024
/** cgroup v1 reports a number at least this large when there is no limit. */
const UNLIMITED_BYTES = 2 ** 60

type ResourceUsage = Omit<ContainerUsage, 'networks'>

/** Measures container `id`, given its init process and the list of all its processes. */
export async function readUsage(
  initPid: number,
  id: string,
  processes: readonly number[],
): Promise<ContainerUsage> {
  const cgroups = await findCgroups(initPid, id)
  const usage = await (cgroups.size === 0
    ? sumProcessUsage(processes)
    : cgroups.has('memory') || cgroups.has('cpuacct')
      ? readUsageV1(cgroups)
      : readUsageV2(cgroups.get('unified')))
  return {
    ...usage,
    processes: usage.processes || processes.length,
    networks: await readNetworkUsage(initPid),
  }
}

async function readUsageV1(cgroups: Cgroups): Promise<ResourceUsage> {
  const [memory, cpu] = [cgroups.get('memory'), cgroups.get('cpuacct')]
  const [times, memoryStats] = await Promise.all([
    readCgroupTable(cpu, 'cpuacct.stat'),
    readCgroupTable(memory, 'memory.stat'),
  ])
  const limit = await readCgroupNumber(memory, 'memory.limit_in_bytes')
  const io = await readIoBytes(cgroups.get('blkio'), 'blkio.throttle.io_service_bytes_recursive')
  return {
    cpuNs: (await readCgroupNumber(cpu, 'cpuacct.usage')) ?? 0,
    cpuUserNs: (times.get('user') ?? 0) * NS_PER_TICK,
    cpuSystemNs: (times.get('system') ?? 0) * NS_PER_TICK,
    memoryBytes: (await readCgroupNumber(memory, 'memory.usage_in_bytes')) ?? 0,
    memoryCacheBytes: memoryStats.get('total_inactive_file') ?? 0,
    ...withoutUndefined({ memoryLimitBytes: (limit ?? 0) < UNLIMITED_BYTES ? limit : undefined }),
    processes: (await readCgroupNumber(cgroups.get('pids'), 'pids.current')) ?? 0,
    ...io,
  }
}

async function readUsageV2(directory: string | undefined): Promise<ResourceUsage> {
  const [times, memoryStats] = await Promise.all([
    readCgroupTable(directory, 'cpu.stat'),
    readCgroupTable(directory, 'memory.stat'),
  ])
  const memoryLimitBytes = await readCgroupNumber(directory, 'memory.max')
  return {
    cpuNs: (times.get('usage_usec') ?? 0) * NS_PER_US,
    cpuUserNs: (times.get('user_usec') ?? 0) * NS_PER_US,
    cpuSystemNs: (times.get('system_usec') ?? 0) * NS_PER_US,
    memoryBytes: (await readCgroupNumber(directory, 'memory.current')) ?? 0,
    memoryCacheBytes: memoryStats.get('inactive_file') ?? 0,
    ...withoutUndefined({ memoryLimitBytes }),
    processes: (await readCgroupNumber(directory, 'pids.current')) ?? 0,
    ...(await readIoBytes(directory, 'io.stat')),
  }
}

/** Sums lines like `8:0 Read 4096` (version 1) or `8:0 rbytes=4096 wbytes=0 …` (version 2). */
async function readIoBytes(
  directory: string | undefined,
  name: string,
): Promise<Pick<ResourceUsage, 'readBytes' | 'writtenBytes'>> {
  const text = directory === undefined ? '' : ((await readTextFile(`${directory}/${name}`)) ?? '')
  const sum = (pattern: RegExp): number =>
    [...text.matchAll(pattern)].reduce((total, [, bytes]) => total + Number(bytes), 0)
  return {
    readBytes: sum(/(?: Read |\brbytes=)(\d+)/g),
    writtenBytes: sum(/(?: Write |\bwbytes=)(\d+)/g),
  }
}

async function sumProcessUsage(pids: readonly number[]): Promise<ResourceUsage> {
  const all = await Promise.all(pids.map(readProcessUsage))
  const sum = (pick: (usage: ProcessUsage) => number): number =>
    all.reduce((total, usage) => total + pick(usage), 0)
  const [cpuUserNs, cpuSystemNs] = [sum((usage) => usage.userNs), sum((usage) => usage.systemNs)]
  return {
    cpuNs: cpuUserNs + cpuSystemNs,
    cpuUserNs,
    cpuSystemNs,
    memoryBytes: sum((usage) => usage.memoryBytes),
    memoryCacheBytes: 0,
    processes: pids.length,
    readBytes: sum((usage) => usage.readBytes),
    writtenBytes: sum((usage) => usage.writtenBytes),
  }
}

interface ProcessUsage {
  readonly userNs: number
  readonly systemNs: number
  readonly memoryBytes: number
  readonly readBytes: number
  readonly writtenBytes: number
}

async function readProcessUsage(pid: number): Promise<ProcessUsage> {
  const stat = (await readTextFile(`/proc/${pid}/stat`)) ?? ''
  // The list starts at the state field, after the name. `utime` is field 14.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  const field = (number: number): number => Number(fields[number - 3] ?? 0)
  // `stat` counts memory in pages, whose size varies: it is 16 KiB on a Raspberry Pi 5.
  const status = (await readTextFile(`/proc/${pid}/status`)) ?? ''
  const residentKib = Number(/^VmRSS:\s*(\d+) kB$/m.exec(status)?.[1] ?? 0)
  const io = await readProcessIo(pid)
  const count = (name: string): number =>
    Number(new RegExp(`^${name}: (\\d+)$`, 'm').exec(io)?.[1] ?? 0)
  return {
    userNs: field(14) * NS_PER_TICK,
    systemNs: field(15) * NS_PER_TICK,
    memoryBytes: residentKib * KIB,
    readBytes: count('read_bytes'),
    writtenBytes: count('write_bytes'),
  }
}

async function readProcessIo(pid: number): Promise<string> {
  try {
    return (await readTextFile(`/proc/${pid}/io`)) ?? ''
  } catch (error) {
    // The daemon may not be allowed to read this file for another user's process.
    if (hasErrno(error, 'EACCES', 'EPERM')) return ''
    throw error
  }
}

/**
 * Reads per-interface traffic. The result is empty unless the process has its own network
 * namespace.
 */
async function readNetworkUsage(pid: number): Promise<Readonly<Record<string, NetworkUsage>>> {
  const [theirs, ours] = await Promise.all([
    readNetworkNamespace(String(pid)),
    readNetworkNamespace('self'),
  ])
  if (theirs === undefined || theirs === ours) return {}
  const text = (await readTextFile(`/proc/${pid}/net/dev`)) ?? ''
  const rows = [...text.matchAll(/^ *([^:\s]+): *(.*)$/gm)].filter(([, name]) => name !== 'lo')
  return Object.fromEntries(
    rows.map(([, name = '', values = '']) => {
      const numbers = values.trim().split(/ +/).map(Number)
      return [
        name,
        { received: parseTrafficCount(numbers, 0), sent: parseTrafficCount(numbers, 8) },
      ]
    }),
  )
}

function parseTrafficCount(numbers: readonly number[], offset: number): TrafficCount {
  const [bytes = 0, packets = 0, errors = 0, dropped = 0] = numbers.slice(offset)
  return { bytes, packets, errors, dropped }
}

async function readNetworkNamespace(pid: string): Promise<string | undefined> {
  try {
    return await readlink(`/proc/${pid}/ns/net`)
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ESRCH', 'EACCES')) return undefined
    throw error
  }
}
