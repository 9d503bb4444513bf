/** Encodes the files that a `TreeReader` reads as a tar archive. */
import type { PaxRecords } from '../../formats/tar/tar-header.ts'
import type { Extent } from '../../formats/tar/tar-sparse.ts'
import { sparseHeader, tarEnd, tarHeader, tarPadding } from '../../formats/tar/tar-writer.ts'
import type { TreeItem } from './tree-reader.ts'

/** Small pieces are joined into chunks of this size, because each chunk costs a system call. */
const CHUNK_BYTES = 256 * 1024

/** A file to archive, with the extended attributes to keep. */
export interface ArchiveItem extends Pick<TreeItem, 'entry' | 'content'> {
  readonly xattrs?: Readonly<Record<string, Uint8Array>>
  readonly records?: PaxRecords | undefined
  /** Set for a sparse file. The content then has only these parts. */
  readonly extents?: readonly Extent[]
}

/** @yields the archive. Its last chunk is the end marker. */
export async function* archiveTree(items: AsyncIterable<ArchiveItem>): AsyncGenerator<Uint8Array> {
  const parts: Uint8Array[] = []
  let sizeBytes = 0
  const add = (part: Uint8Array): number => {
    parts.push(part)
    sizeBytes += part.length
    return part.length
  }
  const take = (): Uint8Array => {
    sizeBytes = 0
    return Buffer.concat(parts.splice(0))
  }
  for await (const item of items) {
    const { content } = item
    add(headerOf(item))
    let contentBytes = 0
    if (content instanceof Uint8Array) contentBytes = add(content)
    else if (content !== undefined) {
      yield take()
      for await (const chunk of content) {
        contentBytes += chunk.length
        yield chunk
      }
    }
    add(tarPadding(contentBytes))
    if (sizeBytes >= CHUNK_BYTES) yield take()
  }
  if (sizeBytes > 0) yield take()
  yield tarEnd()
}

function headerOf({ entry, xattrs = {}, records, extents }: ArchiveItem): Uint8Array {
  const { type, path, linkPath, sizeBytes, mode, uid, gid, major, minor } = entry
  const member = {
    type,
    path,
    linkPath,
    sizeBytes,
    mode,
    uid,
    gid,
    major,
    minor,
    modifiedSeconds: Math.floor(entry.modifiedSeconds),
    xattrs,
    records,
    nameEncoding: 'latin1' as const,
  }
  return extents === undefined ? tarHeader(member) : sparseHeader(member, extents)
}
