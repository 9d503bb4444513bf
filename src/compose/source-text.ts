/**
 * Reads hand-written text files. They may be UTF-8, or UTF-16 as saved by Windows editors and
 * PowerShell, with or without a byte-order mark.
 */
import { closeSync, openSync, readSync } from 'node:fs'
import { fileError, sourceError } from './errors.ts'

/** Maximum file size. Anything larger cannot be a stack file. */
const FILE_BYTES_MAX = 16 * 1024 * 1024

/**
 * Reads and decodes a file, or standard input for `-`.
 * @throws INVALID_ARGUMENT
 */
export function readSource(path: string): string {
  return decodeSource(readBytes(path), path === '-' ? 'standard input' : path)
}

/** @throws INVALID_ARGUMENT if the file cannot be read or is too large */
export function readBytes(path: string): Buffer {
  let bytes: Buffer
  try {
    bytes = readAtMost(path, FILE_BYTES_MAX + 1)
  } catch (error) {
    throw fileError(path, describeFileError(error as NodeJS.ErrnoException))
  }
  if (bytes.length <= FILE_BYTES_MAX) return bytes
  throw fileError(path, `file is too large (the limit is ${FILE_BYTES_MAX} bytes)`)
}

/** Reads at most `maxBytes` bytes, because the file may be a pipe that never ends. */
function readAtMost(path: string, maxBytes: number): Buffer {
  const file = path === '-' ? 0 : openSync(path, 'r')
  try {
    const buffer = Buffer.allocUnsafe(maxBytes)
    let length = 0
    for (;;) {
      const count = readSync(file, buffer, length, maxBytes - length, null)
      length += count
      if (count === 0 || length === maxBytes) return Buffer.from(buffer.subarray(0, length))
    }
  } finally {
    if (path !== '-') closeSync(file)
  }
}

/** Describes a file error without repeating the path. */
export function describeFileError(error: NodeJS.ErrnoException): string {
  if (error.code === 'ENOENT') return 'no such file or directory'
  if (error.code === 'EISDIR') return 'is a directory'
  if (error.code === 'EACCES') return 'permission denied'
  return error.message
}

/**
 * Decodes a file, strips the byte-order mark and normalises line endings to `\n`.
 * @throws INVALID_ARGUMENT
 */
export function decodeSource(bytes: Uint8Array, file: string): string {
  const text = decode(bytes, file)
  return text.replace(/^\uFEFF/, '').replaceAll(/\r\n?/g, '\n')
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

/** Detects UTF-16 from the byte-order mark, or from the zero bytes in the first two characters. */
function detectUtf16(bytes: Uint8Array): string | undefined {
  const [first, second, third, fourth] = bytes
  if (first === 0xff && second === 0xfe) return 'utf-16le'
  if (first === 0xfe && second === 0xff) return 'utf-16be'
  if (first !== 0 && second === 0 && third !== 0 && fourth === 0) return 'utf-16le'
  if (first === 0 && second !== 0 && third === 0 && fourth !== 0) return 'utf-16be'
  return undefined
}

/** Returns the number of the first line that is not valid UTF-8. */
function firstInvalidLine(bytes: Uint8Array): number {
  const lines = Buffer.from(bytes).toString('utf8').split('\n')
  return lines.findIndex((line) => line.includes('\uFFFD')) + 1
}
