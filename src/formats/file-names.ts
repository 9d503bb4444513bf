/**
 * Holds file names that are not UTF-8 in ordinary strings, which JSON can store too. Each byte
 * above 127 in such a name becomes a lone surrogate, as in Python's PEP 383.
 */
import { isUtf8 } from 'node:buffer'

const ESCAPE_BASE = 0xdc00
const ESCAPED = /([\udc80-\udcff])/u

export function decodeFileName(bytes: Buffer): string {
  if (isUtf8(bytes)) return bytes.toString()
  return String.fromCharCode(...bytes.values().map((b) => (b < 0x80 ? b : ESCAPE_BASE + b)))
}

/** Returns the original bytes of a name, or of a path that contains such names. */
export function encodeFileName(path: string): Buffer {
  const parts = path.split(ESCAPED).map((part, index) => {
    return index % 2 === 0 ? Buffer.from(part) : Buffer.of(part.charCodeAt(0) - ESCAPE_BASE)
  })
  return Buffer.concat(parts)
}
