/** Reads hand-written files from the disk or from standard input. */
import { inputName, readAtMostSync } from '../base/bounded-read.ts'
import { isSwarmError } from '../base/errors.ts'
import { encodeFileName } from '../formats/file-names.ts'
import { decodeSource } from './decode-source.ts'
import { fileError } from './errors.ts'

export { decodeSource }

/** @limit deployments Compose file or env file. */
const FILE_BYTES_MAX = 16 * 1024 * 1024

/**
 * Reads and decodes a file, or standard input for `-`.
 * @throws INVALID_ARGUMENT
 */
export function readSource(path: string, maxBytes = FILE_BYTES_MAX): string {
  return decodeSource(readBytes(path, maxBytes), inputName(path))
}

/** @throws INVALID_ARGUMENT if the file cannot be read or is too large */
export function readBytes(path: string, maxBytes = FILE_BYTES_MAX): Buffer {
  try {
    return readAtMostSync(path === '-' ? path : encodeFileName(path), maxBytes)
  } catch (error) {
    if (isSwarmError(error) && maxBytes === FILE_BYTES_MAX)
      error.message += '; keep large data in an image or a volume'
    if (isSwarmError(error)) throw error
    throw fileError(path, describeFileError(error as NodeJS.ErrnoException))
  }
}

/** Describes a file error without repeating the path. */
export function describeFileError(error: NodeJS.ErrnoException): string {
  if (error.code === 'ENOENT') return 'no such file or directory'
  if (error.code === 'EISDIR') return 'is a directory'
  if (error.code === 'EACCES') return 'permission denied'
  return error.message
}
