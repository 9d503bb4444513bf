/** Finds a peer's processes, resource usage and mounts through `/proc`. */
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync, readdirSync, rmdirSync } from 'node:fs'
import { basename } from 'node:path'

const CGROUPS = '/sys/fs/cgroup'

interface PeerProcess {
  readonly pid: number
  /** Base name of the program. */
  readonly program: string
}

interface Memory {
  readonly rssKiB: number
  readonly pssKiB: number
  /** The part of the PSS that no file backs, which the kernel cannot reclaim without swap. */
  readonly anonymousKiB: number
}

/** Returns processes whose command line contains `directory`. This excludes container processes. */
export function findProcesses(directory: string): PeerProcess[] {
  const found: PeerProcess[] = []
  for (const name of readdirSync('/proc')) {
    const pid = Number(name)
    if (!Number.isInteger(pid) || pid === process.pid) continue
    const argv = (readProc(`/proc/${name}/cmdline`) ?? '').split('\0')
    if (!argv.some((argument) => argument.includes(directory))) continue
    found.push({ pid, program: basename(argv[0] ?? '') })
  }
  return found
}

/** Returns the memory usage of a process, or undefined if it has exited. */
export function readMemory(pid: number): Memory | undefined {
  const text = readProc(`/proc/${pid}/smaps_rollup`)
  if (text === undefined || text === '') return undefined
  const field = (name: string): number =>
    Number(new RegExp(`^${name}: +(\\d+) kB`, 'm').exec(text)?.[1] ?? 0)
  return { rssKiB: field('Rss'), pssKiB: field('Pss'), anonymousKiB: field('Pss_Anon') }
}

/** Returns whether the process exists and is not a zombie. */
export function isAlive(pid: number): boolean {
  const stat = readProc(`/proc/${pid}/stat`)
  return stat !== undefined && !/\) Z /.test(stat)
}

/** Unmounts everything below `directory`, deepest first. */
export function unmountBelow(directory: string): void {
  const points = readFileSync('/proc/self/mounts', 'utf8')
    .split('\n')
    .map((line) => line.split(' ')[1] ?? '')
    .filter((point) => point.startsWith(`${directory}/`))
    .toSorted((a, b) => b.length - a.length)
  for (const point of points) execFileSync('umount', ['--lazy', point])
}

/** Removes the (empty) cgroup `name` from every hierarchy of the machine, v1 and v2. */
export function removeCgroups(name: string): void {
  const hierarchies = readdirSync(CGROUPS).map((child) => `${CGROUPS}/${child}`)
  for (const path of [CGROUPS, ...hierarchies].map((root) => `${root}/${name}`)) {
    if (existsSync(path)) removeCgroup(path)
  }
}

function removeCgroup(path: string): void {
  for (const entry of readdirSync(path, { withFileTypes: true })) {
    if (entry.isDirectory()) removeCgroup(`${path}/${entry.name}`)
  }
  rmdirSync(path)
}

/** Reads a file in `/proc`. Returns undefined if the process has exited. */
function readProc(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    const exitedCodes = ['ENOENT', 'ESRCH']
    if (error instanceof Error && 'code' in error && exitedCodes.includes(String(error.code)))
      return undefined
    throw error
  }
}

/** Clock ticks per second in `/proc/PID/stat`. Linux fixes this at 100 for user space. */
const TICKS_PER_SECOND = 100

/** Returns the CPU time that a process has used, or undefined if it has exited. */
export function readCpuSeconds(pid: number): number | undefined {
  const stat = readProc(`/proc/${pid}/stat`)
  if (stat === undefined) return undefined
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return (Number(fields[11]) + Number(fields[12])) / TICKS_PER_SECOND
}
