/** Reads hand-written files from the disk or from standard input. */
import { closeSync, openSync, readSync } from 'node:fs'
import { decodeSource } from './decode-source.ts'
import { fileError } from './errors.ts'

export { decodeSource }

/** Maximum file size. Anything larger cannot be a stack file. */
const FILE_BYTES_MAX = 16 * 1024 * 1024

/**
 * Reads and decodes a file, or standard input for `-`.
 * @throws INVALID_ARGUMENT
 */
export function readSource(path: string, maxBytes = FILE_BYTES_MAX): string {
  return decodeSource(readBytes(path, maxBytes), path === '-' ? 'standard input' : path)
}

/** @throws INVALID_ARGUMENT if the file cannot be read or is too large */
export function readBytes(path: string, maxBytes = FILE_BYTES_MAX): Buffer {
  let bytes: Buffer
  try {
    bytes = readAtMost(path, maxBytes + 1)
  } catch (error) {
    throw fileError(path, describeFileError(error as NodeJS.ErrnoException))
  }
  if (bytes.length <= maxBytes) return bytes
  throw fileError(path, `file is too large (the limit is ${maxBytes} bytes)`)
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
