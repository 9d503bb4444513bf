/**
 * Identifies a process. A pid alone is not enough: after a crash or reboot another process may have
 * it. A mark consists of pid, start time in clock ticks and boot id; a process is ours only when
 * all three match.
 * Source: proc(5), field 22 of `/proc/<pid>/stat`.
 */
import { existsSync, readFileSync } from 'node:fs'
import { assert } from '../base/assert.ts'
import { hasErrno } from '../base/json-file.ts'

/** Identifies one process. */
export interface ProcessMark {
  readonly pid: number
  /** Clock ticks after boot, as text: it may exceed 2^53 in theory and is only compared. */
  readonly startTime: string
  readonly bootId: string
}

const BOOT_ID_FILE = '/proc/sys/kernel/random/boot_id'
/**
 * Index of `starttime` among the fields after the command name (field 22; the state is field 3).
 */
const START_TIME_INDEX = 19

/** Marks the process that has `pid` now; undefined when there is none, or only its zombie. */
export function markProcess(pid: number): ProcessMark | undefined {
  const startTime = startTimeOf(pid)
  return startTime === undefined ? undefined : { pid, startTime, bootId: bootId() }
}

/** Marks a process that was started now; one that has ended already is marked as such. */
export function markStarted(pid: number): ProcessMark {
  return markProcess(pid) ?? { pid, startTime: '', bootId: bootId() }
}

/** Whether the marked process still lives. */
export function isAlive(mark: ProcessMark): boolean {
  return mark.bootId === bootId() && startTimeOf(mark.pid) === mark.startTime
}

/**
 * Whether the node went down after the marked process began: the machine, or the container that is
 * the node. With its first process all others end.
 */
export function isOfFormerRun({ bootId: boot, startTime }: ProcessMark): boolean {
  if (boot !== bootId()) return true
  return startTime !== '' && Number(startTime) < Number(startTimeOf(1) ?? 0)
}

/** Sends a signal if the marked process still lives. Returns false when it does not. */
export function signalProcess(mark: ProcessMark, signalNumber: number): boolean {
  if (!isAlive(mark)) return false
  return kill(mark.pid, signalNumber)
}

/** Kills what an ended task left behind: the rest of the process group that it led. */
export function killOrphans(mark: ProcessMark): void {
  if (mark.bootId !== bootId()) return
  if (isAlive(mark)) killGroup(mark.pid)
  else killGroupLeftBy(mark.pid)
}

/**
 * Kills what is left of the process group that an ended process of this boot led. The kernel does
 * not reuse the number while the group has members, so when no process has it, the group is ours or
 * empty.
 */
export function killGroupLeftBy(pid: number): void {
  const SIGKILL = 9
  if (!existsSync(`/proc/${pid}`)) kill(-pid, SIGKILL)
}

/**
 * Kills a process that is known to be alive, and the group that it may lead. Its number must be
 * reserved: it is our child, or its parent has not ended.
 */
export function killGroup(pid: number): void {
  const SIGKILL = 9
  kill(-pid, SIGKILL)
  kill(pid, SIGKILL)
}

/** Reads a mark that was written as JSON. */
export function decodeProcessMark(value: unknown): ProcessMark | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  if (!('pid' in value) || !('startTime' in value) || !('bootId' in value)) return undefined
  const { pid, startTime, bootId: boot } = value
  if (!Number.isInteger(pid) || typeof pid !== 'number' || pid <= 1) return undefined
  if (typeof startTime !== 'string' || typeof boot !== 'string') return undefined
  return { pid, startTime, bootId: boot }
}

function kill(pid: number, signalNumber: number): boolean {
  // kill(2): 0 is our own group, -1 every process there is, and 1 the machine's first.
  assert(Number.isInteger(pid) && Math.abs(pid) > 1, `kill ${pid}: no single process or group`)
  try {
    process.kill(pid, signalNumber)
    return true
  } catch (error) {
    if (hasErrno(error, 'ESRCH')) return false
    throw error
  }
}

function startTimeOf(pid: number): string | undefined {
  let stat: string
  try {
    stat = readFileSync(`/proc/${pid}/stat`, 'latin1')
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ESRCH')) return undefined
    // Of another user's process, where `/proc` is mounted with `hidepid`.
    if (pid === 1 && hasErrno(error, 'EACCES', 'EPERM')) return undefined
    throw error
  }
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return fields[0] === 'Z' || fields[0] === 'X' ? undefined : fields[START_TIME_INDEX]
}

/** Of the machine's boot: another one after each. */
export function bootId(): string {
  return readFileSync(BOOT_ID_FILE, 'latin1').trim()
}
