/**
 * One daemon per data directory. The lock names the process that holds the directory and when that
 * process started, so that a reused process id after a power cut is not mistaken for a daemon. It
 * is a dangling symbolic link: created atomically, even on a full disk.
 *
 * A lock whose process has ended is free, and several may want it at once. Each first makes a claim
 * of its own, `daemon.lock.PID`, and takes the lock while no other claim of a living process is
 * there; of several the lowest process id stays. Claims are read before the lock: who finds no
 * claim finds the lock of the one that had it.
 */
import { mkdir, readFile, readdir, readlink, rm, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SwarmError, isSwarmError } from '../../base/errors.ts'

const FILE = 'daemon.lock'
const CLAIM = `${FILE}.`

/** Between looks at claims that others are about to give up. */
const LOOK_EVERY_MS = 5

/** A process that holds a data directory. */
interface LockHolder {
  readonly pid: number
  /** Field 22 of `/proc/PID/stat`: clock ticks after boot. */
  readonly startTime: string
}

/** The held lock. */
export interface DataLock {
  release(): Promise<void>
}

/** The daemon that holds `directory` now, if any. */
export function lockHolder(directory: string): Promise<LockHolder | undefined> {
  return holderIn(join(directory, FILE))
}

async function holderIn(path: string): Promise<LockHolder | undefined> {
  let text: string
  try {
    text = await readlink(path)
  } catch {
    return undefined
  }
  const [pid, startTime = ''] = text.split('.')
  const holder = { pid: Number(pid), startTime }
  return (await startTimeOf(holder.pid)) === startTime ? holder : undefined
}

/**
 * Takes `directory` for this process.
 * @throws FAILED_PRECONDITION when another daemon has it, or this user may not write there
 */
export async function lockDataDirectory(directory: string): Promise<DataLock> {
  try {
    return await lock(directory)
  } catch (error) {
    if (isSwarmError(error)) throw error
    const what = `data directory ${directory}: cannot be used, choose another with --data-dir`
    throw new SwarmError('FAILED_PRECONDITION', what, { cause: error })
  }
}

async function lock(directory: string): Promise<DataLock> {
  await mkdir(directory, { recursive: true, mode: 0o711 })
  const claim = join(directory, `${CLAIM}${process.pid}`)
  const own = `${process.pid}.${(await startTimeOf(process.pid)) ?? ''}`
  await rm(claim, { force: true })
  await symlink(own, claim)
  try {
    const rival = await rivalIn(directory)
    if (rival !== undefined) {
      const what = `data directory ${directory}: is in use by process ${rival.pid}`
      throw new SwarmError('FAILED_PRECONDITION', `${what}; choose another with --data-dir`)
    }
    const path = join(directory, FILE)
    await rm(path, { force: true })
    await symlink(own, path)
    return { release: () => rm(path, { force: true }) }
  } finally {
    await rm(claim, { force: true })
  }
}

/** Who has the directory, or is about to; undefined: it is this process's. */
async function rivalIn(directory: string): Promise<LockHolder | undefined> {
  for (;;) {
    const claims = (await readdir(directory)).filter((name) => name.startsWith(CLAIM))
    const claimants = await Promise.all(claims.map((name) => holderIn(join(directory, name))))
    const others = claimants.filter((one) => one !== undefined && one.pid !== process.pid)
    const rival =
      (await lockHolder(directory)) ??
      others.find((one) => one !== undefined && one.pid < process.pid)
    if (rival !== undefined || others.length === 0) return rival
    await sleep(LOOK_EVERY_MS)
  }
}

async function startTimeOf(pid: number): Promise<string | undefined> {
  try {
    const stat = await readFile(`/proc/${pid}/stat`, 'utf8')
    const [state, ...fields] = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    // A zombie holds nothing, even if its parent has not reaped it yet.
    return state === 'Z' ? undefined : fields[18]
  } catch {
    return undefined
  }
}
