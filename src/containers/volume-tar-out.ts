/**
 * Packs a volume into a tar archive. Unlike `cp`, it keeps ACLs, extended attributes, holes and
 * exact times, in the form that GNU tar reads.
 */
import { lstatSync } from 'node:fs'
import type { FileHandle } from 'node:fs/promises'
import { hasErrno } from '../base/errors.ts'
import { encodeMetadata } from '../formats/tar/file-metadata.ts'
import { BLOCK_BYTES, type PaxRecords } from '../formats/tar/tar-header.ts'
import type { Extent } from '../formats/tar/tar-sparse.ts'
import { sparseHeader, tarEnd, tarHeader, tarPadding } from '../formats/tar/tar-writer.ts'
import { Directory } from '../host/files/rooted-files.ts'
import { TreeReader, readContent, type TreeItem } from '../host/files/tree-reader.ts'
import { nextDataOffset, nextHoleOffset, readXattrs } from '../host/system-calls.ts'

/** Maximum number of extents in a file's map. Any further holes are stored as zeros. */
const EXTENTS_MAX = 100_000

/** The unit of `stat.blocks`. */
const STAT_BLOCK_BYTES = 512

const READ_ATTEMPTS = 3

/** @yields the archive. Its last chunk is the end marker. */
export async function* packVolumeFiles(root: string): AsyncGenerator<Uint8Array> {
  await using directory = await Directory.openRoot(root)
  for await (const item of new TreeReader().read(await directory.entry('.'), '.')) {
    yield* packItem(item)
  }
  yield tarEnd()
}

async function* packItem(item: TreeItem): AsyncGenerator<Uint8Array> {
  const { entry, file, content } = item
  const { xattrs: _none, ...fields } = entry
  const member = {
    ...fields,
    modifiedSeconds: Math.floor(entry.modifiedSeconds),
    nameEncoding: 'latin1' as const,
    records: entry.type === 'hardlink' ? undefined : readMetadata(item),
  }
  if (file === undefined || !mayHaveHoles(item)) {
    yield tarHeader(member)
    if (content === undefined) return
    yield* content
    yield tarPadding(entry.sizeBytes)
    return
  }
  const extents = findExtents(file, entry.sizeBytes)
  const dataBytes = extents.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
  // A file system that compresses also uses fewer blocks than the size suggests.
  yield dataBytes === entry.sizeBytes ? tarHeader(member) : sparseHeader(member, extents)
  for (const { offset, sizeBytes } of extents) yield* readContent(file, offset + sizeBytes, offset)
  yield tarPadding(dataBytes)
}

/** Returns undefined if the file has vanished. */
function readMetadata(item: TreeItem, attempts = READ_ATTEMPTS): PaxRecords | undefined {
  const path = item.location.directory.at(item.location.name)
  try {
    const modifiedNs = lstatSync(path, { bigint: true }).mtimeNs
    return encodeMetadata({ xattrs: readXattrs(path, 'latin1'), modifiedNs })
  } catch (error) {
    // An attribute changed while it was being read.
    if (attempts > 1 && hasErrno(error, 'ENODATA', 'ERANGE'))
      return readMetadata(item, attempts - 1)
    if (hasErrno(error, 'ENOENT')) return undefined
    throw error
  }
}

function mayHaveHoles({ entry, location }: TreeItem): boolean {
  return (location.stats?.blocks ?? 0) * STAT_BLOCK_BYTES < entry.sizeBytes
}

/** Extents consist of whole blocks, up to the end of the file, as GNU tar requires. */
function findExtents({ fd }: FileHandle, fileBytes: number): Extent[] {
  const extents: Extent[] = []
  for (let end = 0; end < fileBytes;) {
    const start = nextDataOffset(fd, end)
    if (start === undefined || start >= fileBytes) break
    const offset = start - (start % BLOCK_BYTES)
    const hole = extents.length < EXTENTS_MAX ? nextHoleOffset(fd, start) : undefined
    const blocks = Math.ceil(Math.max(hole ?? fileBytes, start + 1) / BLOCK_BYTES)
    end = Math.min(blocks * BLOCK_BYTES, fileBytes)
    extents.push({ offset, sizeBytes: end - offset })
  }
  return extents
}
