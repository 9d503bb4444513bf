/** Decides which files of the existing volume a new copy can keep, with or without a patch. */
import { isDeepStrictEqual } from 'node:util'
import type { Entry } from '../../volumes/scanning/entry.ts'
import { byIndex, chunksOf, segmentLength, SEGMENT_BYTES } from '../../volumes/scanning/segments.ts'
import type { ChunkPlan, ComparedFile } from './chunk-plan.ts'
import type { NumberedEntry } from './manifest-diff.ts'

/** The space that is assumed for a file's inode and name. */
export const ENTRY_BYTES = 4_096
const SET_ID_BITS = 0o6000
const OWNER_WRITE = 0o200

/** The way in which a new copy shares files with the existing volume. */
export type Sharing = 'in place' | 'reflinks' | 'none'

export function entriesToBuild({ diff }: ChunkPlan, sharing: Sharing): Iterable<NumberedEntry> {
  if (sharing === 'in place') return diff.changed()
  return Iterator.from(diff.entries).map((entry, number) => [number, entry])
}

export function measure({
  entry,
  changed,
  old,
}: ComparedFile): Record<'dataBytes' | 'changedBytes', number> {
  const before = byIndex(old?.segments ?? [])
  let [dataBytes, changedBytes] = [0, 0]
  for (const segment of entry.segments) {
    dataBytes += segmentLength(segment.index, entry.sizeBytes)
    if (!changed.includes(segment)) continue
    const oldChunks = chunksOf(before.get(segment.index) ?? { keys: '' })
    const oldKeys = new Map(oldChunks.map(({ offset, key }) => [offset, key]))
    for (const { key, offset, sizeBytes } of chunksOf(segment))
      if (oldKeys.get(offset) !== key) changedBytes += sizeBytes
  }
  return { dataBytes, changedBytes }
}

/** A patch is written twice, so it pays off only below half of the file, or `smallBytes`. */
export function canPatch(file: ComparedFile, smallBytes = 0): boolean {
  const { entry, old } = file
  const { type, mode, uid, gid, xattrs } = entry
  if (type !== 'file' || old?.type !== 'file') return false
  if (!isDeepStrictEqual([mode, uid, gid, xattrs], [old.mode, old.uid, old.gid, old.xattrs]))
    return false
  const { dataBytes, changedBytes } = measure(file)
  // A patch cannot make holes.
  const after = byIndex(entry.segments)
  if (
    old.segments.some(({ index }) => !after.has(index) && index * SEGMENT_BYTES < entry.sizeBytes)
  )
    return false
  if (changedBytes === 0 && hasSameStamp(entry, old)) return true
  // Writing to a file would clear its privileges.
  const isPlain =
    (mode & (SET_ID_BITS | OWNER_WRITE)) === OWNER_WRITE &&
    xattrs.every(([key]) => key !== 'security.capability')
  return isPlain && changedBytes < Math.max(dataBytes / 2, smallBytes)
}

export function hasSameStamp(entry: Entry, old: Entry): boolean {
  return entry.sizeBytes === old.sizeBytes && entry.modifiedNs === old.modifiedNs
}
