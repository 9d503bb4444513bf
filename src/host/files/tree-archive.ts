/** Encodes the files that a `TreeReader` reads as a tar archive. */
import { tarEnd, tarHeader, tarPadding } from '../../formats/tar/tar-writer.ts'
import type { TreeItem } from './tree-reader.ts'

/** A file to archive, with the extended attributes to keep. */
export interface ArchiveItem extends Omit<TreeItem, 'location'> {
  readonly xattrs?: Readonly<Record<string, Uint8Array>>
}

/** @yields the archive, including its end marker */
export async function* archiveTree(items: AsyncIterable<ArchiveItem>): AsyncGenerator<Uint8Array> {
  for await (const { entry, content, xattrs = {} } of items) {
    const modifiedSeconds = Math.floor(entry.modifiedSeconds)
    yield tarHeader({ ...entry, modifiedSeconds, xattrs, nameEncoding: 'latin1' })
    if (content === undefined) continue
    yield* content
    yield tarPadding(entry.sizeBytes)
  }
  yield tarEnd()
}
