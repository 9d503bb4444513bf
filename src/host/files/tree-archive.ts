/** Encodes the files that a `TreeReader` reads as a tar archive. */
import { tarEnd, tarHeader, tarPadding } from '../../formats/tar/tar-writer.ts'
import type { TreeItem } from './tree-reader.ts'

/** @yields the archive, including its end marker */
export async function* archiveTree(items: AsyncIterable<TreeItem>): AsyncGenerator<Uint8Array> {
  for await (const { entry, content } of items) {
    const modifiedSeconds = Math.floor(entry.modifiedSeconds)
    yield tarHeader({ ...entry, modifiedSeconds, xattrs: {}, nameEncoding: 'latin1' })
    if (content === undefined) continue
    yield* content
    yield tarPadding(entry.sizeBytes)
  }
  yield tarEnd()
}
