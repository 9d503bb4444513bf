/**
 * Patches update files in place, so that a small change does not rewrite a whole file. The
 * new bytes are stored in one file, each range after a header with its offset and length. Applying
 * the patches twice has the same effect as applying them once.
 */
import { constants } from 'node:fs'
import { open } from 'node:fs/promises'
import { syncFileSystems } from '../../host/files/durable-directory.ts'
import { Directory, openFile } from '../../host/files/rooted-files.ts'
import { setModifiedTime } from '../../host/system-calls.ts'
import { writeAt } from '../../image/storage/write-at.ts'
import type { Entry } from './entry.ts'
import { readAt } from './segments.ts'

const PAGE_BYTES = 4_096
const HEADER_BYTES = 12
/** Up to this many patched files are synced one by one, instead of with their file system. */
export const FEW_PATCHES = 32

export interface FilePatch extends Pick<Entry, 'path' | 'sizeBytes' | 'modifiedNs'> {
  /** The length of its ranges in the patch file, including their headers. */
  readonly patchBytes: number
}

/** Encodes the pages in which `bytes` differs from `old`. Both start at `position` in the file. */
export function encodeDifferences(bytes: Buffer, old: Buffer, position: number): Buffer {
  const differs = (start: number): boolean => {
    const end = Math.min(bytes.length, start + PAGE_BYTES)
    return start < end && bytes.compare(old, start, end, start, end) !== 0
  }
  const pieces: Buffer[] = []
  for (let start = 0; start < bytes.length; start += PAGE_BYTES) {
    let end = start
    while (differs(end)) end += PAGE_BYTES
    if (end === start) continue
    const range = bytes.subarray(start, end)
    const header = Buffer.alloc(HEADER_BYTES)
    header.writeUInt32BE(range.length, header.writeDoubleBE(position + start))
    pieces.push(header, range)
    start = end
  }
  return Buffer.concat(pieces)
}

/** Applies patches durably to a volume that nothing is using. */
export async function applyPatches(
  volume: string,
  patches: readonly FilePatch[],
  patchFile: string,
): Promise<void> {
  await using source = await open(patchFile)
  await using root = await Directory.openRoot(volume)
  let position = 0
  for (const { path, sizeBytes, modifiedNs, patchBytes } of patches) {
    await using location = await root.find(path, { followsLast: false })
    const target = location.directory.at(location.name)
    await using file = await open(target, constants.O_WRONLY | constants.O_NOFOLLOW)
    await file.truncate(sizeBytes)
    for (const end = position + patchBytes; position < end;) {
      const header = await readAt(source, Buffer.alloc(HEADER_BYTES), position)
      const range = Buffer.allocUnsafe(header.readUInt32BE(8))
      await readAt(source, range, position + HEADER_BYTES)
      await writeAt(file, range, header.readDoubleBE(0))
      position += HEADER_BYTES + range.length
    }
    setModifiedTime(target, BigInt(modifiedNs))
  }
  if (patches.length > FEW_PATCHES) return await syncFileSystems([volume])
  // Syncing afterwards lets the file system commit all of the files together.
  for (const { path } of patches) {
    await using location = await root.find(path, { followsLast: false })
    await using file = await openFile(location)
    await file?.sync()
  }
}
