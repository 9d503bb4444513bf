/** Measures a tree that programs may be changing, through descriptors (`rooted-files.ts`). */
import type { Stats } from 'node:fs'
import { ignoreErrno } from '../../base/errors.ts'
import { Directory } from './rooted-files.ts'

/** Each level holds descriptors open, so deeper directories are not counted. */
const DEPTH_MAX = 256

/**
 * Returns the total length of the files below `root` in bytes, as Docker counts it: directories are
 * free, links are not followed, and a file with several names counts once. Files that vanish or
 * that this process may not read are left out.
 */
export async function treeSize(root: string, signal?: AbortSignal): Promise<number> {
  await using directory = await Directory.openRoot(root).catch(ignoreUnreachable)
  if (directory === undefined) return 0
  const sizeBytes = await directorySize(directory, 0, { linkedFiles: new Set(), signal })
  // Sparse files can add up to more than the 64-bit integer that Docker's clients decode.
  return Math.min(sizeBytes, Number.MAX_SAFE_INTEGER)
}

interface Measurement {
  /** The device and inode of each hard-linked file that has been counted. */
  readonly linkedFiles: Set<string>
  readonly signal: AbortSignal | undefined
}

async function directorySize(
  directory: Directory,
  depth: number,
  measurement: Measurement,
): Promise<number> {
  let sizeBytes = 0
  for await (const batch of directory.nameBatches()) {
    measurement.signal?.throwIfAborted()
    const lookups = batch.map((name) => directory.entry(name).catch(ignoreUnreachable))
    for (const entry of await Promise.all(lookups)) {
      if (entry?.stats === undefined) continue
      if (!entry.stats.isDirectory()) sizeBytes += countOnce(entry.stats, measurement)
      else if (depth < DEPTH_MAX) {
        await using child = await directory.open(entry.name).catch(ignoreUnreachable)
        if (child !== undefined) sizeBytes += await directorySize(child, depth + 1, measurement)
      }
    }
  }
  return sizeBytes
}

function countOnce({ size, nlink, dev, ino }: Stats, { linkedFiles }: Measurement): number {
  if (nlink < 2) return size
  const key = `${dev}:${ino}`
  if (linkedFiles.has(key)) return 0
  linkedFiles.add(key)
  return size
}

const ignoreUnreachable = ignoreErrno('ENOENT', 'EACCES')
