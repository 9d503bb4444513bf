/**
 * Packs a volume into a tar archive. Unlike `cp`, it keeps ACLs, extended attributes, holes and
 * exact times, in the form that GNU tar reads.
 */
import type { FileHandle } from 'node:fs/promises'
import { encodeMetadata } from '../formats/tar/file-metadata.ts'
import { BLOCK_BYTES } from '../formats/tar/tar-header.ts'
import type { Extent } from '../formats/tar/tar-sparse.ts'
import { Directory } from '../host/files/rooted-files.ts'
import { archiveTree, type ArchiveItem } from '../host/files/tree-archive.ts'
import { TreeReader, readContent, type TreeItem } from '../host/files/tree-reader.ts'
import { nonZeroRanges } from '../host/files/tree-writer.ts'
import { nextDataOffset, nextHoleOffset } from '../host/system-calls.ts'

/** Maximum number of extents in a file's map. Any further holes are stored as zeros. */
const EXTENTS_MAX = 100_000

/** The unit of `stat.blocks`. */
const STAT_BLOCK_BYTES = 512

/** Returns the archive. Its last chunk is the end marker. */
export function packVolumeFiles(root: string): AsyncGenerator<Uint8Array> {
  return archiveTree(readVolume(root))
}

async function* readVolume(root: string): AsyncGenerator<ArchiveItem> {
  await using directory = await Directory.openRoot(root)
  const reader = new TreeReader({ readsXattrs: true })
  for await (const item of reader.read(await directory.entry('.'), '.')) {
    const { entry, content, info } = item
    const metadata = { xattrs: info.xattrs, modifiedNs: info.mtimeNs }
    const records = entry.type === 'hardlink' ? undefined : encodeMetadata(metadata)
    const whole = { entry, content, records }
    yield mayHaveHoles(item) ? withoutHoles(item, whole) : whole
  }
}

function withoutHoles({ entry, file, info }: TreeItem, whole: ArchiveItem): ArchiveItem {
  if (file === undefined) return withoutZeroPages(info.content ?? Buffer.alloc(0), whole)
  const extents = findExtents(file, entry.sizeBytes)
  const dataBytes = extents.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
  // A file system that compresses also uses fewer blocks than the size suggests.
  return dataBytes === entry.sizeBytes
    ? whole
    : { ...whole, extents, content: readExtents(file, extents) }
}

/** A small file is not opened again to find its holes, because it may have been replaced. */
function withoutZeroPages(bytes: Buffer, whole: ArchiveItem): ArchiveItem {
  const ranges = [...nonZeroRanges(bytes, 0)]
  const content = Buffer.concat(ranges.map(([start, end]) => bytes.subarray(start, end)))
  const extents = ranges.map(([offset, end]) => ({ offset, sizeBytes: end - offset }))
  return content.length === bytes.length ? whole : { ...whole, extents, content }
}

async function* readExtents(
  file: FileHandle,
  extents: readonly Extent[],
): AsyncGenerator<Uint8Array> {
  for (const { offset, sizeBytes } of extents) yield* readContent(file, offset + sizeBytes, offset)
}

function mayHaveHoles({ entry, info: { blocks } }: TreeItem): boolean {
  return blocks * STAT_BLOCK_BYTES < entry.sizeBytes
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
