/** How much room a disk has, and from when on that is too little. */
import { statfs } from 'node:fs/promises'

/** With fewer bytes free a node is in danger: when its log cannot grow, it stops taking part. */
export const FREE_BYTES_MIN = 64 * 1024 ** 2

/** Bytes that may still be written below a directory. */
export async function freeBytes(directory: string): Promise<number> {
  const { bavail, bsize } = await statfs(directory)
  return bavail * bsize
}

/** Part of a small disk that is kept instead of {@link FREE_BYTES_MIN}. */
const KEPT_PART = 1 / 8

/** Bytes for what can be had again, such as images; negative when it took too many already. */
export async function lendableBytes(directory: string): Promise<number> {
  const { bavail, blocks, bsize } = await statfs(directory)
  return bavail * bsize - Math.min(FREE_BYTES_MIN, blocks * bsize * KEPT_PART)
}
