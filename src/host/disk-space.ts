/** Measures free disk space and defines how much must stay free. */
import { rmSync, statfsSync, writeFileSync } from 'node:fs'
import { statfs } from 'node:fs/promises'
import { join } from 'node:path'
import { isDiskFullError, systemErrorCode } from '../base/errors.ts'

/** Below this, a node is at risk: it stops participating when its Raft log cannot grow. */
export const FREE_BYTES_MIN = 64 * 1024 ** 2

/** Returns the free space on the file system that holds `directory`. */
export async function freeBytes(directory: string): Promise<number> {
  const { bavail, bsize } = await statfs(directory)
  return bavail * bsize
}

/** Like the percentage that df(1) shows, the size leaves out the blocks reserved for root. */
export function diskUsage(directory: string): { usedBytes: number; sizeBytes: number } {
  const { blocks, bfree, bavail, bsize } = statfsSync(directory)
  return { usedBytes: (blocks - bfree) * bsize, sizeBytes: (blocks - bfree + bavail) * bsize }
}

/** On a small disk, this fraction is reserved instead of {@link FREE_BYTES_MIN}. */
const RESERVED_FRACTION = 1 / 8

/**
 * Returns the space available for replaceable data, such as images. The result is negative if the
 * reserve is already in use.
 */
export async function bytesAboveReserve(directory: string): Promise<number> {
  const { bavail, blocks, bsize } = await statfs(directory)
  return bavail * bsize - reservedBytes(blocks * bsize)
}

/** Whether `bytes` would not fit above the reserve even if the disk were empty. */
export function exceedsDisk(directory: string, bytes: number): boolean {
  const { sizeBytes } = diskUsage(directory)
  return bytes > sizeBytes - reservedBytes(sizeBytes)
}

function reservedBytes(sizeBytes: number): number {
  return Math.min(FREE_BYTES_MIN, sizeBytes * RESERVED_FRACTION)
}

/** A disk is nearly full when less than this fraction is free, unless that is still plenty. */
const LOW_FRACTION = 1 / 10
const LOW_BYTES_MAX = 5 * 1024 ** 3

/** The space that a disk should have left for data that grows, and for downloads. */
export function spareBytes(directory: string): number {
  return Math.min(diskUsage(directory).sizeBytes * LOW_FRACTION, LOW_BYTES_MAX)
}

/** The condition ends only at this multiple of the threshold, so that it does not flap. */
const RECOVERY_FACTOR = 1.5

/**
 * Returns the free space below which a disk is nearly full. It is at least twice the reserve, so
 * that the warning comes before images are refused.
 */
export function lowSpaceBytes(sizeBytes: number, wasLow: boolean): number {
  const share = Math.min(sizeBytes * LOW_FRACTION, LOW_BYTES_MAX)
  return Math.max(share, 2 * reservedBytes(sizeBytes)) * (wasLow ? RECOVERY_FACTOR : 1)
}

/** Whether the file system that holds `directory` is nearly full, given the previous answer. */
export function isLowOnDisk(directory: string, wasLow: boolean): boolean {
  try {
    const { bavail, blocks, bsize } = statfsSync(directory)
    return bavail * bsize < lowSpaceBytes(blocks * bsize, wasLow)
  } catch (error) {
    if (systemErrorCode(error) === undefined) throw error
    // A node with a failing disk must still describe itself. Its writes report the failure.
    return wasLow
  }
}

/** A disk with less free space than this is full. Starting a task takes about 100 KiB. */
export const FULL_BYTES = 1024 ** 2

/** Whether the file system that holds `directory` has run out of space or of inodes. */
export function isDiskFull(directory: string): boolean {
  try {
    const { bavail, bfree, bsize, files, ffree } = statfsSync(directory)
    if (bfree * bsize < FULL_BYTES || (files > 0 && ffree === 0)) return true
    // Only a write shows whether this process can use the blocks that are reserved for root.
    if (bavail * bsize < FULL_BYTES) writeAndDelete(join(directory, '.space-probe'))
    return false
  } catch (error) {
    if (systemErrorCode(error) === undefined) throw error
    return isDiskFullError(error)
  }
}

function writeAndDelete(path: string): void {
  try {
    writeFileSync(path, Buffer.alloc(FULL_BYTES), { mode: 0o600 })
  } finally {
    rmSync(path, { force: true })
  }
}
