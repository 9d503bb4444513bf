/**
 * Checks of the disk: free space, kind of file system, and how long a durable write takes. Every
 * change of the swarm waits for a durable write on most managers.
 */
import { constants, existsSync } from 'node:fs'
import { open, rm, statfs } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { CLEAR_TEXT_FILE } from '../../cluster/upgrade/clear-text.ts'
import { MEMBERSHIP_FILE } from '../../cluster/membership-file.ts'
import { FREE_BYTES_MIN } from '../../host/disk-space.ts'
import { fail, pass, warn } from './finding.ts'
import type { Check, Finding } from './finding.ts'

/** Durable writes that are timed, and their size: a page of the log. */
const SYNCS = 32
const SYNC_BYTES = 4_096

/**
 * Median milliseconds of a durable write from which one is warned: elections need several in time.
 */
const SYNC_SLOW_MS = 30

/** … and from which Raft's timers (election 1 s) no longer hold. */
const SYNC_HOPELESS_MS = 500

/** A single durable write that takes so long costs a leader its office. */
const STALL_MS = 1_000

/** Free bytes below which one is warned. */
const FREE_BYTES_LOW = 1024 ** 3

/** File systems in memory, by the number of statfs(2). */
const MEMORY_FILE_SYSTEMS: ReadonlyMap<number, string> = new Map([
  [0x01021994, 'tmpfs'],
  [0x858458f6, 'ramfs'],
])

/** Checks of a data directory, which need not be there yet. */
export function storageChecks(
  components: { readonly clock: Clock },
  options: { readonly dataDirectory: string },
): readonly Check[] {
  const { dataDirectory } = options
  return [
    { name: 'data directory', run: () => checkRoom(dataDirectory) },
    { name: 'clear text', run: () => Promise.resolve(clearTextFindings(dataDirectory)) },
    { name: 'disk latency', run: () => checkLatency(components.clock, dataDirectory) },
  ]
}

async function checkRoom(directory: string): Promise<Finding> {
  const check = 'data directory'
  const place = await existing(directory)
  const { bavail, bsize, type } = await statfs(place)
  const memory = MEMORY_FILE_SYSTEMS.get(type)
  if (memory !== undefined) {
    const message = `${directory}: is on ${memory}, which loses its data at a reboot`
    return fail(check, message, 'put it on a disk: skein daemon --data-dir DIRECTORY')
  }
  const free = bavail * bsize
  const message = `${directory}: ${mebibytes(free)} free`
  if (free < FREE_BYTES_MIN)
    return fail(
      check,
      message,
      'free some space: a node with a full disk stops taking part in the swarm',
    )
  if (free < FREE_BYTES_LOW) return warn(check, message, 'keep 1 GiB free for images and the log')
  return pass(check, message)
}

/** What releases before 0.2.0 left, until all of the swarm is upgraded. */
function clearTextFindings(directory: string): readonly Finding[] {
  const swarm = join(directory, 'swarm')
  if (!existsSync(join(swarm, MEMBERSHIP_FILE))) return []
  const check = 'clear text'
  const what = 'environments of services'
  if (!existsSync(join(swarm, CLEAR_TEXT_FILE)))
    return [pass(check, `${what} lie sealed on this disk`)]
  const message = `${what} may lie on this disk in clear text, as releases before 0.2.0 wrote them`
  return [
    warn(check, message, 'upgrade all nodes: `skein swarm upgrade` names those that are left'),
  ]
}

async function checkLatency(clock: Clock, directory: string): Promise<Finding> {
  const check = 'disk latency'
  const place = await existing(directory)
  const times = await syncTimes(clock, place)
  const median = times[Math.floor(times.length / 2)] ?? 0
  const worst = times.at(-1) ?? 0
  const figures = `median ${median.toFixed(1)} ms, worst ${worst.toFixed(1)} ms`
  const message = `a durable write of 4 KiB takes ${figures} (${SYNCS} tried)`
  const advice = 'use a disk with a faster flush, or keep this node a worker'
  if (median >= SYNC_HOPELESS_MS) return fail(check, message, advice)
  if (worst >= STALL_MS) {
    const seconds = (worst / 1_000).toFixed(1)
    return warn(
      check,
      `stalls for ${seconds} s: ${message}`,
      `${advice}: leaders lose their office`,
    )
  }
  return median >= SYNC_SLOW_MS ? warn(check, message, advice) : pass(check, message)
}

/** Milliseconds, shortest first. */
async function syncTimes(clock: Clock, directory: string): Promise<number[]> {
  const path = join(directory, `.skein-doctor-${process.pid}`)
  const flags = constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL
  const file = await open(path, flags, 0o600)
  try {
    const page = Buffer.alloc(SYNC_BYTES)
    const times: number[] = []
    for (let i = 0; i < SYNCS; i += 1) {
      const startMs = clock.monotonicMs()
      await file.write(page, 0, SYNC_BYTES, i * SYNC_BYTES)
      await file.datasync()
      times.push(clock.monotonicMs() - startMs)
    }
    return times.toSorted((a, b) => a - b)
  } finally {
    await file.close()
    await rm(path, { force: true })
  }
}

/** The directory, or the nearest above it that is there. */
async function existing(directory: string): Promise<string> {
  for (let place = directory; ; place = dirname(place)) {
    try {
      await statfs(place)
      return place
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || place === dirname(place))
        throw error
    }
  }
}

function mebibytes(bytes: number): string {
  const text = Math.round(bytes / 1024 ** 2).toLocaleString('en')
  return `${text} MiB`
}
