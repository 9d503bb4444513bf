/** Builds unusual and malformed tar blocks for tests. */
import { tarHeader, tarPadding } from '../../formats/tar/tar-writer.ts'

/** Builds an extension entry of type `flag`, which applies to the next entry. */
export function extensionEntry(flag: string, body: string): Buffer {
  const content = Buffer.from(body)
  const header = Buffer.from(tarHeader({ path: 'meta', sizeBytes: content.length }))
  header.write(flag, 156)
  writeChecksum(header)
  return Buffer.concat([header, content, tarPadding(content.length)])
}

/** Recomputes the checksum of a modified header. */
export function writeChecksum(header: Buffer): void {
  header.fill(' ', 148, 156)
  const sum = header.subarray(0, 512).reduce((total, byte) => total + byte, 0)
  header.write(`${sum.toString(8).padStart(6, '0')}\0 `, 148, 'latin1')
}
