/** Measures a tree that programs may be changing, through descriptors (`rooted-files.ts`). */
import type { Stats } from 'node:fs'
import { hasErrno } from '../../base/json-file.ts'
import { Directory } from './rooted-files.ts'

/** Files that are looked up concurrently. A small batch leaves room in the thread pool. */
const BATCH_FILES = 16

/** Each level holds a descriptor open, so deeper directories are not counted. */
const DEPTH_MAX = 256

/**
 * Returns the total length of the files below `root` in bytes, as Docker counts it: directories are
 * free, links are not followed, and a file with several names counts once. Files that vanish or
 * that this process may not read are left out.
 */
export async function treeSize(root: string, signal?: AbortSignal): Promise<number> {
  await using directory = await Directory.openRoot(root).catch(ignoreUnreachable)
  if (directory === undefined) return 0
  return await directorySize(directory, 0, { linkedFiles: new Set(), signal })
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
  const names = (await directory.names().catch(ignoreUnreachable)) ?? []
  let sizeBytes = 0
  for (let start = 0; start < names.length; start += BATCH_FILES) {
    measurement.signal?.throwIfAborted()
    const batch = names.slice(start, start + BATCH_FILES)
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

function ignoreUnreachable(error: unknown): undefined {
  if (hasErrno(error, 'ENOENT', 'EACCES')) return undefined
  throw error
}
