/**
 * What a container takes of its node, by its cgroups in either version; of one without any, by what
 * the kernel says of each of its processes. Source: the kernel's `admin-guide/cgroup-v1/`,
 * `admin-guide/cgroup-v2.rst`, proc(5).
 */
import { readlink } from 'node:fs/promises'
import type { ContainerUsage, NetworkUsage, TrafficCount } from './process-session.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { hasErrno, readTextFile } from '../../base/json-file.ts'
import { cgroupNumber, cgroupTable, cgroupsOf } from './cgroup.ts'
import type { Cgroups } from './cgroup.ts'

/** `USER_HZ` is 100 on every machine that Node runs on. */
const NS_PER_TICK = 1e7
const NS_PER_US = 1000
const PAGE_BYTES = 4096
/** Version 1 says a number of this size where there is no limit. */
const UNLIMITED_BYTES = 2 ** 60

type OwnUsage = Omit<ContainerUsage, 'networks'>

/** The container `id` with these processes, of which the first is `first`. */
export async function usageOf(
  first: number,
  id: string,
  processes: readonly number[],
): Promise<ContainerUsage> {
  const cgroups = await cgroupsOf(first, id)
  const own = await (cgroups.size === 0
    ? usageOfProcesses(processes)
    : cgroups.has('memory') || cgroups.has('cpuacct')
      ? usageInFirstVersion(cgroups)
      : usageInSecondVersion(cgroups.get('unified')))
  return { ...own, processes: own.processes || processes.length, networks: await networksOf(first) }
}

async function usageInFirstVersion(cgroups: Cgroups): Promise<OwnUsage> {
  const [memory, cpu] = [cgroups.get('memory'), cgroups.get('cpuacct')]
  const [times, parts] = await Promise.all([
    cgroupTable(cpu, 'cpuacct.stat'),
    cgroupTable(memory, 'memory.stat'),
  ])
  const limit = await cgroupNumber(memory, 'memory.limit_in_bytes')
  const moved = await movedBytes(cgroups.get('blkio'), 'blkio.throttle.io_service_bytes_recursive')
  return {
    cpuNs: (await cgroupNumber(cpu, 'cpuacct.usage')) ?? 0,
    cpuUserNs: (times.get('user') ?? 0) * NS_PER_TICK,
    cpuSystemNs: (times.get('system') ?? 0) * NS_PER_TICK,
    memoryBytes: (await cgroupNumber(memory, 'memory.usage_in_bytes')) ?? 0,
    memoryCacheBytes: parts.get('total_inactive_file') ?? 0,
    ...withoutUndefined({ memoryLimitBytes: (limit ?? 0) < UNLIMITED_BYTES ? limit : undefined }),
    processes: (await cgroupNumber(cgroups.get('pids'), 'pids.current')) ?? 0,
    ...moved,
  }
}

async function usageInSecondVersion(directory: string | undefined): Promise<OwnUsage> {
  const [times, parts] = await Promise.all([
    cgroupTable(directory, 'cpu.stat'),
    cgroupTable(directory, 'memory.stat'),
  ])
  const memoryLimitBytes = await cgroupNumber(directory, 'memory.max')
  return {
    cpuNs: (times.get('usage_usec') ?? 0) * NS_PER_US,
    cpuUserNs: (times.get('user_usec') ?? 0) * NS_PER_US,
    cpuSystemNs: (times.get('system_usec') ?? 0) * NS_PER_US,
    memoryBytes: (await cgroupNumber(directory, 'memory.current')) ?? 0,
    memoryCacheBytes: parts.get('inactive_file') ?? 0,
    ...withoutUndefined({ memoryLimitBytes }),
    processes: (await cgroupNumber(directory, 'pids.current')) ?? 0,
    ...(await movedBytes(directory, 'io.stat')),
  }
}

/** Lines `8:0 Read 4096` in version 1, `8:0 rbytes=4096 wbytes=0 …` in version 2. */
async function movedBytes(
  directory: string | undefined,
  name: string,
): Promise<Pick<OwnUsage, 'readBytes' | 'writtenBytes'>> {
  const text = directory === undefined ? '' : ((await readTextFile(`${directory}/${name}`)) ?? '')
  const sum = (pattern: RegExp): number =>
    [...text.matchAll(pattern)].reduce((total, [, bytes]) => total + Number(bytes), 0)
  return {
    readBytes: sum(/(?: Read |\brbytes=)(\d+)/g),
    writtenBytes: sum(/(?: Write |\bwbytes=)(\d+)/g),
  }
}

async function usageOfProcesses(pids: readonly number[]): Promise<OwnUsage> {
  const all = await Promise.all(pids.map(usageOfProcess))
  const sum = (pick: (one: ProcessUsage) => number): number =>
    all.reduce((total, one) => total + pick(one), 0)
  const [cpuUserNs, cpuSystemNs] = [sum((one) => one.userNs), sum((one) => one.systemNs)]
  return {
    cpuNs: cpuUserNs + cpuSystemNs,
    cpuUserNs,
    cpuSystemNs,
    memoryBytes: sum((one) => one.memoryBytes),
    memoryCacheBytes: 0,
    processes: pids.length,
    readBytes: sum((one) => one.readBytes),
    writtenBytes: sum((one) => one.writtenBytes),
  }
}

interface ProcessUsage {
  readonly userNs: number
  readonly systemNs: number
  readonly memoryBytes: number
  readonly readBytes: number
  readonly writtenBytes: number
}

async function usageOfProcess(pid: number): Promise<ProcessUsage> {
  const stat = (await readTextFile(`/proc/${pid}/stat`)) ?? ''
  // From the state on, which follows the name; `utime` is field 14, `rss` field 24.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  const field = (number: number): number => Number(fields[number - 3] ?? 0)
  const moved = await readMoved(pid)
  const count = (name: string): number =>
    Number(new RegExp(`^${name}: (\\d+)$`, 'm').exec(moved)?.[1] ?? 0)
  return {
    userNs: field(14) * NS_PER_TICK,
    systemNs: field(15) * NS_PER_TICK,
    memoryBytes: field(24) * PAGE_BYTES,
    readBytes: count('read_bytes'),
    writtenBytes: count('write_bytes'),
  }
}

async function readMoved(pid: number): Promise<string> {
  try {
    return (await readTextFile(`/proc/${pid}/io`)) ?? ''
  } catch (error) {
    // Of another user's process a daemon may not know it.
    if (hasErrno(error, 'EACCES', 'EPERM')) return ''
    throw error
  }
}

/** Of a process that has a network of its own. */
async function networksOf(pid: number): Promise<Readonly<Record<string, NetworkUsage>>> {
  const [own, ours] = await Promise.all([networkOf(String(pid)), networkOf('self')])
  if (own === undefined || own === ours) return {}
  const text = (await readTextFile(`/proc/${pid}/net/dev`)) ?? ''
  const rows = [...text.matchAll(/^ *([^:\s]+): *(.*)$/gm)].filter(([, name]) => name !== 'lo')
  return Object.fromEntries(
    rows.map(([, name = '', values = '']) => {
      const numbers = values.trim().split(/ +/).map(Number)
      return [name, { received: countFrom(numbers, 0), sent: countFrom(numbers, 8) }]
    }),
  )
}

function countFrom(numbers: readonly number[], offset: number): TrafficCount {
  const [bytes = 0, packets = 0, errors = 0, dropped = 0] = numbers.slice(offset)
  return { bytes, packets, errors, dropped }
}

async function networkOf(pid: string): Promise<string | undefined> {
  try {
    return await readlink(`/proc/${pid}/ns/net`)
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ESRCH', 'EACCES')) return undefined
    throw error
  }
}
