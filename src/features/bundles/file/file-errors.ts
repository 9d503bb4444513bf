/** Turns file system errors into messages for the user who named the file. */
import { getSystemErrorMessage } from 'node:util'
import { SwarmError, systemErrorCode } from '../../../base/errors.ts'

/** The error for a file that is not what its writer wrote. */
export function damaged(path: string, problem: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `${path}: ${problem}; copy it again from the original`)
}

/** Errors that are not system errors are returned unchanged. */
export function asFileError(path: string, verb: 'read' | 'write', cause: unknown): unknown {
  if (!(cause instanceof Error) || !('errno' in cause) || typeof cause.errno !== 'number') {
    return cause
  }
  const code = systemErrorCode(cause)
  if (code === 'EFBIG') {
    const advice = 'FAT32 allows less than 4 GiB; write the bundle in parts, with --split 4000MB'
    const message = `${path}: the file is too large for this file system (${advice})`
    return new SwarmError('RESOURCE_EXHAUSTED', message, { cause })
  }
  const message = `${path}: cannot ${verb} the bundle: ${getSystemErrorMessage(cause.errno)}`
  const kind = code === 'ENOSPC' ? 'STORAGE_FULL' : code === 'ENOENT' ? 'NOT_FOUND' : 'INTERNAL'
  return new SwarmError(kind, message, { cause })
}
