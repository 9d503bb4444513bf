/**
 * An empty file that occupies space, which it lends to the few writes that a node needs in order to
 * start on a full disk. Another program can take that space while it is lent, so the writes of a
 * running node use space that is allocated to their own files instead.
 */
import { open, stat, statfs, truncate } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreErrno, isDiskFullError } from '../base/errors.ts'
import { preallocate } from './files/preallocate.ts'

export const BALLAST_FILE = 'disk.ballast'

/** LevelDB rewrites up to 4 MiB when it opens, and may then merge its tables. */
const BALLAST_BYTES_MAX = 16 * 1024 ** 2
const DISK_FRACTION_MAX = 1 / 16

/** The ballast grows in steps of this size, and lends one of them for a small file. */
const STEP_BYTES = 512 * 1024

export async function ballastBytes(dataDirectory: string): Promise<number> {
  return (await stat(join(dataDirectory, BALLAST_FILE)).catch(ignoreErrno('ENOENT')))?.size ?? 0
}

/** Grows the ballast to its full size, but takes at most half of the free space. */
export async function fillBallast(dataDirectory: string): Promise<void> {
  const { bavail, blocks, bsize } = await statfs(dataDirectory)
  const affordable = (await ballastBytes(dataDirectory)) + (bavail * bsize) / 2
  const fullSize = Math.min(BALLAST_BYTES_MAX, blocks * bsize * DISK_FRACTION_MAX)
  await grow(dataDirectory, Math.min(fullSize, affordable))
}

/** Frees up to `bytes` while `work` runs, and then takes back whatever is left of them. */
export async function lendBallast<T>(
  dataDirectory: string,
  bytes: number,
  work: () => Promise<T>,
): Promise<T> {
  const before = await ballastBytes(dataDirectory)
  if (before > 0) await truncate(join(dataDirectory, BALLAST_FILE), Math.max(0, before - bytes))
  try {
    return await work()
  } finally {
    await grow(dataDirectory, before)
  }
}

/** Runs a small write, and repeats it with borrowed space if the disk is full. */
export async function withBallast<T>(dataDirectory: string, write: () => Promise<T>): Promise<T> {
  try {
    return await write()
  } catch (error) {
    if (!isDiskFullError(error)) throw error
    return await lendBallast(dataDirectory, STEP_BYTES, write)
  }
}

async function grow(dataDirectory: string, targetBytes: number): Promise<void> {
  let bytes = (await ballastBytes(dataDirectory)) + STEP_BYTES
  if (bytes > targetBytes) return
  const opening = open(join(dataDirectory, BALLAST_FILE), 'a', 0o600)
  await using file = await opening.catch(ignoreErrno('ENOSPC', 'EDQUOT'))
  if (file === undefined) return
  while (bytes <= targetBytes && (await preallocate(file, bytes))) bytes += STEP_BYTES
}
