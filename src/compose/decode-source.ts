/**
 * Decodes hand-written text files. They may be UTF-8, or UTF-16 as saved by Windows editors and
 * PowerShell, with or without a byte-order mark. The dashboard runs this in the browser.
 */
import { detectUtf16 } from '../formats/utf16.ts'
import { sourceError } from './errors.ts'
import type { TextOptions } from './file-access.ts'

/**
 * Decodes a file, strips the byte-order mark and normalises line endings to `\n`.
 * @throws INVALID_ARGUMENT
 */
export function decodeSource(
  bytes: Uint8Array,
  file: string,
  { keepsCrLf }: TextOptions = {},
): string {
  const text = decode(bytes, file)
  return text.replace(/^\uFEFF/, '').replaceAll(keepsCrLf ? /\r(?!\n)/g : /\r\n?/g, '\n')
}

function decode(bytes: Uint8Array, file: string): string {
  const encoding = detectUtf16(bytes)
  try {
    return new TextDecoder(encoding ?? 'utf-8', { fatal: true }).decode(bytes)
  } catch {
    const line = encoding === undefined ? firstInvalidLine(bytes) : 1
    throw sourceError({ file, line }, 'invalid UTF-8: save the file with UTF-8 encoding')
  }
}

/** Returns the number of the first line that is not valid UTF-8. */
function firstInvalidLine(bytes: Uint8Array): number {
  const lines = new TextDecoder().decode(bytes).split('\n')
  return lines.findIndex((line) => line.includes('\uFFFD')) + 1
}
