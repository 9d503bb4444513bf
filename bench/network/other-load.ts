/** Measures the CPU time that unrelated processes use during a benchmark, by reading `/proc`. */
import { readFileSync, readdirSync } from 'node:fs'

/** Clock ticks per second in `/proc/PID/stat`. */
const TICKS_PER_SECOND = 100

/** Total CPU time of unrelated processes, and when it was read. */
interface LoadReading {
  readonly ticks: number
  readonly atMs: number
}

interface ProcessTicks {
  readonly pid: number
  readonly parent: number
  /** CPU time of the process and of the children that it has reaped. */
  readonly ticks: number
}

/** Sums the CPU time of all processes except this one and its descendants. */
export function readOtherLoad(): LoadReading {
  const processes = readdirSync('/proc').flatMap((name) => readTicks(name))
  const parents = new Map(processes.map(({ pid, parent }) => [pid, parent]))
  const isOurs = (pid: number | undefined): boolean =>
    pid !== undefined && pid !== 0 && (pid === process.pid || isOurs(parents.get(pid)))
  const others = processes.filter(({ pid }) => !isOurs(pid))
  return {
    ticks: others.reduce((sum, { ticks }) => sum + ticks, 0),
    atMs: performance.now(),
  }
}

/** Returns the average number of cores that unrelated processes used between two readings. */
export function otherLoadCores(before: LoadReading, after: LoadReading): number {
  const seconds = (after.atMs - before.atMs) / 1_000
  return Math.max(0, (after.ticks - before.ticks) / TICKS_PER_SECOND / seconds)
}

/** Returns the CPU time that a process has used so far. */
export function readCpuMs(pid: number): number {
  const ticks = readTicks(String(pid)).reduce((sum, entry) => sum + entry.ticks, 0)
  return (ticks * 1_000) / TICKS_PER_SECOND
}

function readTicks(name: string): ProcessTicks[] {
  const pid = Number(name)
  if (!Number.isInteger(pid)) return []
  let text: string
  try {
    text = readFileSync(`/proc/${name}/stat`, 'utf8')
  } catch {
    // The process exited during the scan.
    return []
  }
  // The process name in parentheses can contain any character, so count the fields from the closing
  // parenthesis.
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ')
  const ticks = [11, 12, 13, 14].reduce((sum, index) => sum + Number(fields[index]), 0)
  return [{ pid, parent: Number(fields[1]), ticks }]
}
