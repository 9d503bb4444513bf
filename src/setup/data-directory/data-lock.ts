/**
 * Ensures one daemon per data directory. The lock records the holder's PID and start time, so that
 * a PID reused after a power cut is not mistaken for a daemon. It is a dangling symlink, which can
 * be created atomically and on most file systems even on a full disk.
 *
 * A lock whose process has exited is free, and several daemons may race for it. Each first creates
 * its own claim, `daemon.lock.PID`, and takes the lock once no other live process has a claim.
 * Among competing claims, the lowest PID wins. Claims are read before the lock, so a daemon that
 * misses the winner's claim will see its lock.
 */
import { mkdir, readdir, readlink, rm, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SwarmError, errorText, ignoreErrno, isSwarmError } from '../../base/errors.ts'
import { identifyProcess, identifyStartedProcess } from '../../host/process-identity.ts'
import { withBallast } from '../../host/ballast.ts'

export const DATA_DIRECTORY_MODE = 0o711
export const LOCK_FILE = 'daemon.lock'
const CLAIM_PREFIX = `${LOCK_FILE}.`

/** Polling interval while waiting for other processes to withdraw their claims. */
const POLL_MS = 5

/** A process that holds a data directory. */
interface LockHolder {
  readonly pid: number
  /** Field 22 of `/proc/PID/stat`: clock ticks after boot. */
  readonly startTime: string
}

export interface DataLock {
  release(): Promise<void>
}

/**
 * Returns the daemon that currently holds `directory`, if any.
 * @throws if the lock or its process cannot be read
 */
export function lockHolder(directory: string): Promise<LockHolder | undefined> {
  return readHolder(join(directory, LOCK_FILE))
}

async function readHolder(path: string): Promise<LockHolder | undefined> {
  // EINVAL means that the file is not a symlink, so no daemon created it.
  const text = await readlink(path).catch(ignoreErrno('ENOENT', 'ENOTDIR', 'EINVAL'))
  if (text === undefined) return undefined
  const [pid, startTime = ''] = text.split('.')
  const holder = { pid: Number(pid), startTime }
  return identifyProcess(holder.pid)?.startTime === startTime ? holder : undefined
}

/**
 * Locks `directory` for this process.
 * @throws FAILED_PRECONDITION if another daemon holds it, or it is not writable
 */
export async function lockDataDirectory(directory: string): Promise<DataLock> {
  try {
    return await withBallast(directory, () => lock(directory))
  } catch (error) {
    if (isSwarmError(error)) throw error
    const message = `data directory ${directory} cannot be used (${errorText(error)})`
    throw new SwarmError('FAILED_PRECONDITION', `${message}; choose another with --data-dir`, {
      cause: error,
    })
  }
}

async function lock(directory: string): Promise<DataLock> {
  await mkdir(directory, { recursive: true, mode: DATA_DIRECTORY_MODE })
  const claim = join(directory, `${CLAIM_PREFIX}${process.pid}`)
  const identity = `${process.pid}.${identifyStartedProcess(process.pid).startTime}`
  await rm(claim, { force: true })
  await symlink(identity, claim)
  try {
    const competitor = await findCompetitor(directory)
    if (competitor !== undefined) {
      const message = `data directory ${directory} is in use by process ${competitor.pid}`
      throw new SwarmError('FAILED_PRECONDITION', `${message}; choose another with --data-dir`)
    }
    const path = join(directory, LOCK_FILE)
    await rm(path, { force: true })
    await symlink(identity, path)
    return { release: () => rm(path, { force: true }) }
  } finally {
    await rm(claim, { force: true })
  }
}

/** Returns the process that holds or is about to take the lock, or undefined if we may take it. */
async function findCompetitor(directory: string): Promise<LockHolder | undefined> {
  for (;;) {
    const claims = (await readdir(directory)).filter((name) => name.startsWith(CLAIM_PREFIX))
    const claimants = await Promise.all(claims.map((name) => readHolder(join(directory, name))))
    const others = claimants.filter(
      (claimant) => claimant !== undefined && claimant.pid !== process.pid,
    )
    const competitor =
      (await lockHolder(directory)) ??
      others.find((claimant) => claimant !== undefined && claimant.pid < process.pid)
    if (competitor !== undefined || others.length === 0) return competitor
    await sleep(POLL_MS)
  }
}
