/** Reflinks, with which files on XFS and Btrfs share their data until one of them is written. */
import { constants } from 'node:fs'
import { copyFile, statfs, writeFile, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreErrno } from '../base/errors.ts'
import { StepSlices } from '../base/time-slices.ts'
import { openFile } from '../host/files/rooted-files.ts'
import type { Extent } from '../host/system-calls.ts'
import { walkTree, type FileBatch } from './scanning/tree-walk.ts'

/** The unit of `st_blocks`. */
const STAT_BLOCK_BYTES = 512
const EXTENTS_PER_SLICE = 2_000
/** XFS and Btrfs. Others, such as ZFS, may wait for seconds before they clone a file. */
const CLONING_FILE_SYSTEMS = new Set([0x58_46_53_42, 0x91_23_68_3e])

/**
 * While a file has a clone, overwriting it takes new blocks. A running task's files are therefore
 * cloned only if this share of their size is free.
 */
export const CLONE_HEADROOM = 0.1

/** Whether cloning is worth trying. An old XFS, or a single file, may still refuse. */
export async function mayClone(directory: string): Promise<boolean> {
  return CLONING_FILE_SYSTEMS.has((await statfs(directory)).type >>> 0)
}

export function descriptorPath({ fd }: FileHandle): string {
  return `/proc/self/fd/${fd}`
}

/** Returns false, after deleting `target`, if the file system cannot share the file's data. */
export async function maybeClone(source: string, target: Buffer | string): Promise<boolean> {
  const cloning = copyFile(source, target, constants.COPYFILE_FICLONE_FORCE).then(() => true)
  const unsupported = ['ENOTSUP', 'EOPNOTSUPP', 'ENOTTY', 'ENOSYS', 'EINVAL', 'EXDEV']
  return (await cloning.catch(ignoreErrno(...unsupported, 'ENOSPC', 'EDQUOT'))) ?? false
}

/** Leaves empty files in the directory. */
export async function supportsReflinks(directory: string): Promise<boolean> {
  const probe = join(directory, 'probe')
  await writeFile(probe, '')
  return await maybeClone(probe, `${probe}-clone`)
}

/** Returns the space that deleting `trees` would free, if only `others` share data with them. */
export async function exclusiveBytes(
  trees: readonly string[],
  others: readonly string[],
  signal: AbortSignal,
): Promise<number> {
  const { usedBytes, shared } = await measure(trees, signal)
  if (shared.length === 0) return usedBytes
  const { shared: needed } = await measure(others, signal)
  const sharedBytes = shared.reduce((sum, { length }) => sum + length, 0)
  return usedBytes - sharedBytes + coveredBytes([...shared, ...needed]) - coveredBytes(needed)
}

async function measure(
  trees: readonly string[],
  signal: AbortSignal,
): Promise<{ usedBytes: number; shared: Extent[] }> {
  // `doctor` uses this module too, and a client may lack the library for system calls.
  const { sharedExtents } = await import('../host/system-calls.ts')
  const result = { usedBytes: 0, shared: [] as Extent[] }
  const slices = new StepSlices(EXTENTS_PER_SLICE)
  const visit = async ({ directory, files }: FileBatch): Promise<void> => {
    for (const { name, type, blocks, nlink } of files) {
      // Each name of a file accounts for an equal part of it.
      result.usedBytes += (blocks * STAT_BLOCK_BYTES) / (type === 'file' ? nlink : 1)
      await using file = type === 'file' ? await openFile({ directory, name }) : undefined
      for (const extent of file ? sharedExtents(file.fd) : []) {
        result.shared.push(extent)
        await slices.maybeYield()
      }
    }
  }
  for (const tree of trees) await walkTree(tree, { signal, visit })
  return result
}

/** Counts overlapping ranges once. */
function coveredBytes(extents: readonly Extent[]): number {
  let [bytes, end] = [0, 0]
  for (const { start, length } of extents.toSorted((a, b) => a.start - b.start)) {
    bytes += Math.max(0, start + length - Math.max(start, end))
    end = Math.max(end, start + length)
  }
  return bytes
}
