/**
 * Encodes a list of fields for signing or authentication. Each field has a length prefix, so two
 * different lists never have the same encoding.
 */

/** Concatenates `fields`, each preceded by its length as a big-endian u32. Strings are UTF-8. */
export function lengthPrefixed(fields: readonly (string | Uint8Array)[]): Uint8Array {
  const parts: Uint8Array[] = []
  for (const field of fields) {
    const bytes = typeof field === 'string' ? Buffer.from(field, 'utf8') : field
    const length = Buffer.alloc(4)
    length.writeUInt32BE(bytes.length)
    parts.push(length, bytes)
  }
  return Buffer.concat(parts)
}
