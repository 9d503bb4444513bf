/** Checks a tar archive while it is being saved. */
import { BLOCK_BYTES } from '../../formats/tar/tar-header.ts'
import { TarReader } from '../../formats/tar/tar-reader.ts'

/** Long enough to fill the padding of an entry and the header after it. */
const INVALID_HEADER = Buffer.alloc(2 * BLOCK_BYTES, 'This archive is incomplete.\n')

/**
 * Passes an archive on. tar(1) takes an archive that ends between two entries for complete, and
 * standard output cannot be taken back, so such an archive gets an invalid header at its end.
 * @param onModified is called with the modification time of each entry
 * @yields the archive's bytes
 * @throws the source's error, or INVALID_ARGUMENT if the end marker is missing
 */
export async function* checkedArchive(
  source: AsyncIterable<Uint8Array>,
  onModified: (timeMs: number) => void,
): AsyncGenerator<Uint8Array> {
  const reader = new TarReader({ maxEntries: Infinity, maxContentBytes: Infinity })
  let hasBegun = false
  try {
    for await (const chunk of source) {
      hasBegun = true
      yield chunk
      for (const event of reader.push(chunk)) {
        if (event.type === 'entry') onModified(event.entry.modifiedSeconds * 1000)
      }
    }
    reader.finish({ needsEndMarker: true })
  } catch (error) {
    if (hasBegun && reader.expectsHeader) yield INVALID_HEADER
    throw error
  }
}
