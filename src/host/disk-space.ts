/** Measures free disk space and defines how much must stay free. */
import { statfs } from 'node:fs/promises'

/** Below this, a node is at risk: it stops participating when its Raft log cannot grow. */
export const FREE_BYTES_MIN = 64 * 1024 ** 2

/** Returns the free space on the file system that holds `directory`. */
export async function freeBytes(directory: string): Promise<number> {
  const { bavail, bsize } = await statfs(directory)
  return bavail * bsize
}

/** On a small disk, this fraction is reserved instead of {@link FREE_BYTES_MIN}. */
const RESERVED_FRACTION = 1 / 8

/**
 * Returns the space available for replaceable data, such as images. The result is negative if the
 * reserve is already in use.
 */
export async function bytesAboveReserve(directory: string): Promise<number> {
  const { bavail, blocks, bsize } = await statfs(directory)
  return bavail * bsize - Math.min(FREE_BYTES_MIN, blocks * bsize * RESERVED_FRACTION)
}
