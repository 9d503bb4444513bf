/**
 * Checks of the disk: free space, file system type and fsync latency. Every change to the swarm
 * waits for a durable write on a majority of the managers.
 */
import { constants, existsSync } from 'node:fs'
import { open, rm, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { CLEAR_TEXT_FILE } from '../../cluster/upgrade/clear-text.ts'
import { MEMBERSHIP_FILE } from '../../cluster/membership-file.ts'
import { FREE_BYTES_MIN } from '../../host/disk-space.ts'
import { nearestExisting } from '../../host/files/nearest-existing.ts'
import { fail, formatMebibytes, pass, warn, type Check, type Finding } from './finding.ts'

/** Number and size of the timed writes. The size is one page of the log. */
const SYNCS = 32
const SYNC_BYTES = 4_096

/** Median latency that triggers a warning. An election needs several writes to finish in time. */
const SYNC_SLOW_MS = 30

/** Median latency at which Raft can no longer meet its 1 s election timeout. */
const SYNC_FAIL_MS = 500

/** A single write this slow can make a leader lose leadership. */
const STALL_MS = 1_000

/** Free space below which the doctor warns. */
const LOW_SPACE_BYTES = 1024 ** 3

/** In-memory file systems, by their statfs(2) magic number. */
const MEMORY_FILE_SYSTEMS: ReadonlyMap<number, string> = new Map([
  [0x01021994, 'tmpfs'],
  [0x858458f6, 'ramfs'],
])

/** Returns the checks for a data directory, which does not have to exist yet. */
export function storageChecks(
  components: { readonly clock: Clock },
  options: { readonly dataDirectory: string },
): readonly Check[] {
  const { dataDirectory } = options
  return [
    { name: 'data directory', run: () => checkSpace(dataDirectory) },
    { name: 'clear text', run: () => Promise.resolve(clearTextFindings(dataDirectory)) },
    { name: 'disk latency', run: () => checkLatency(components.clock, dataDirectory) },
  ]
}

async function checkSpace(directory: string): Promise<Finding> {
  const check = 'data directory'
  const path = nearestExisting(directory)
  const { bavail, bsize, type } = await statfs(path)
  const memory = MEMORY_FILE_SYSTEMS.get(type)
  if (memory !== undefined) {
    const message = `${directory} is on ${memory}, so its data is lost on reboot`
    return fail(check, message, 'move it to a disk: skein daemon --data-dir DIRECTORY')
  }
  const free = bavail * bsize
  const message = `${directory}: ${formatMebibytes(free)} free`
  if (free < FREE_BYTES_MIN)
    return fail(check, message, 'free up space: a node with a full disk cannot start tasks')
  if (free < LOW_SPACE_BYTES) return warn(check, message, 'keep 1 GiB free for images and the log')
  return pass(check, message)
}

/**
 * Reports unencrypted data written by releases before 0.2.0. It stays on disk until all nodes are
 * upgraded.
 */
function clearTextFindings(directory: string): readonly Finding[] {
  const swarm = join(directory, 'swarm')
  if (!existsSync(join(swarm, MEMBERSHIP_FILE))) return []
  const check = 'clear text'
  const subject = 'service environment variables'
  if (!existsSync(join(swarm, CLEAR_TEXT_FILE)))
    return [pass(check, `${subject} are encrypted on this disk`)]
  const message = `${subject} written by releases before 0.2.0 may be on this disk in clear text`
  return [warn(check, message, 'upgrade all nodes; `skein swarm upgrade` lists the remaining ones')]
}

async function checkLatency(clock: Clock, directory: string): Promise<Finding> {
  const check = 'disk latency'
  const path = nearestExisting(directory)
  const times = await measureSyncTimes(clock, path)
  const median = times[Math.floor(times.length / 2)] ?? 0
  const worst = times.at(-1) ?? 0
  const stats = `median ${median.toFixed(1)} ms, worst ${worst.toFixed(1)} ms`
  const message = `durable 4 KiB writes: ${stats} (${SYNCS} samples)`
  const advice = 'use a disk with faster fsync, or run this node as a worker'
  if (median >= SYNC_FAIL_MS) return fail(check, message, advice)
  if (worst >= STALL_MS) {
    const seconds = (worst / 1_000).toFixed(1)
    return warn(
      check,
      `stalled for ${seconds} s: ${message}`,
      `${advice}; such stalls cause leader elections`,
    )
  }
  return median >= SYNC_SLOW_MS ? warn(check, message, advice) : pass(check, message)
}

/** Returns the latencies of the timed writes in milliseconds, sorted in ascending order. */
async function measureSyncTimes(clock: Clock, directory: string): Promise<number[]> {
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
