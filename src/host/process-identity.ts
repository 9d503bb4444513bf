/**
 * Identifies a process. A PID is not enough, because another process may have it after a crash or
 * reboot. An identity consists of the PID, the start time in clock ticks and the boot ID, and all
 * three must match. Source: proc(5), field 22 of `/proc/<pid>/stat`.
 */
import { existsSync, readFileSync } from 'node:fs'
import { assert } from '../base/assert.ts'
import { hasErrno } from '../base/errors.ts'

export interface ProcessIdentity {
  readonly pid: number
  /** Clock ticks since boot. It is a string because it may exceed 2^53 and is only compared. */
  readonly startTime: string
  readonly bootId: string
}

const BOOT_ID_FILE = '/proc/sys/kernel/random/boot_id'
/**
 * Index of `starttime` among the fields after the command name (field 22; the state is field 3).
 */
const START_TIME_INDEX = 19
const THREADS_INDEX = 17

/** Identifies the current owner of `pid`. Returns undefined if it is a zombie or does not exist. */
export function identifyProcess(pid: number): ProcessIdentity | undefined {
  const startTime = readStartTime(pid)
  return startTime === undefined ? undefined : { pid, startTime, bootId: bootId() }
}

/**
 * Identifies a process that was just started. If it has already exited, the start time is empty.
 */
export function identifyStartedProcess(pid: number): ProcessIdentity {
  return identifyProcess(pid) ?? { pid, startTime: '', bootId: bootId() }
}

/** Whether the process is still running. */
export function isAlive(identity: ProcessIdentity): boolean {
  return identity.bootId === bootId() && readStartTime(identity.pid) === identity.startTime
}

/**
 * Whether the node went down after the process started. That is true if the machine has rebooted,
 * or if the node runs in a container whose init process started later than the given process.
 */
export function predatesNodeRestart({ bootId: boot, startTime }: ProcessIdentity): boolean {
  if (boot !== bootId()) return true
  return startTime !== '' && Number(startTime) < Number(readStartTime(1) ?? 0)
}

/** Sends a signal to the process. Returns false if it is no longer running. */
export function signalProcess(identity: ProcessIdentity, signalNumber: number): boolean {
  if (!isAlive(identity)) return false
  return kill(identity.pid, signalNumber)
}

/** Kills the remaining members of a finished task's process group. */
export function killOrphans(identity: ProcessIdentity): void {
  if (identity.bootId !== bootId()) return
  if (isAlive(identity)) killGroup(identity.pid)
  else killOrphanedGroup(identity.pid)
}

/**
 * Kills the rest of the process group of a process that exited during this boot. The kernel does
 * not reuse a PID while its group has members, so if no process has the PID, the group is either
 * ours or empty.
 */
export function killOrphanedGroup(pid: number): void {
  const SIGKILL = 9
  if (!existsSync(`/proc/${pid}`)) kill(-pid, SIGKILL)
}

/**
 * Kills a running process and its process group, if it leads one. The PID must be safe from reuse:
 * the process is our child, or its parent is still running.
 */
export function killGroup(pid: number): void {
  const SIGKILL = 9
  kill(-pid, SIGKILL)
  kill(pid, SIGKILL)
}

/** Decodes an identity that was stored as JSON. */
export function decodeProcessIdentity(value: unknown): ProcessIdentity | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  if (!('pid' in value) || !('startTime' in value) || !('bootId' in value)) return undefined
  const { pid, startTime, bootId: boot } = value
  if (!Number.isInteger(pid) || typeof pid !== 'number' || pid <= 1) return undefined
  if (typeof startTime !== 'string' || typeof boot !== 'string') return undefined
  return { pid, startTime, bootId: boot }
}

function kill(pid: number, signalNumber: number): boolean {
  // In kill(2), 0 is our own group, -1 is every process, and 1 is init.
  assert(
    Number.isInteger(pid) && Math.abs(pid) > 1,
    `kill ${pid}: expected a single process or group`,
  )
  try {
    process.kill(pid, signalNumber)
    return true
  } catch (error) {
    if (hasErrno(error, 'ESRCH')) return false
    throw error
  }
}

function readStartTime(pid: number): string | undefined {
  let stat: string
  try {
    // Node has a fast path for UTF-8. Only the command name can be invalid, and it is not used.
    stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ESRCH')) return undefined
    // With `hidepid`, the processes of other users are not readable.
    if (pid === 1 && hasErrno(error, 'EACCES', 'EPERM')) return undefined
    throw error
  }
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  // A process whose first thread has exited looks like a zombie while the others keep running.
  const hasExited = (fields[0] === 'Z' || fields[0] === 'X') && Number(fields[THREADS_INDEX]) <= 1
  return hasExited ? undefined : fields[START_TIME_INDEX]
}

let cachedBootId: string | undefined

/** Returns the kernel's boot ID, which changes with every boot and so never within a process. */
export function bootId(): string {
  return (cachedBootId ??= readFileSync(BOOT_ID_FILE, 'latin1').trim())
}
