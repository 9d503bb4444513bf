/**
 * Converts file system and LevelDB errors to operational errors. LevelDB reports a full disk only
 * in its message (`IO error: …: No space left on device`), so that one case is matched by text
 * here.
 */
import { RaftError, errorText } from './errors.ts'

const FULL_DISK = /No space left on device|ENOSPC|Disk quota exceeded|EDQUOT/

/** Wraps `error` in a `RaftError` about `subject`. A `RaftError` is returned unchanged. */
export function asStorageError(subject: string, error: unknown): RaftError {
  if (error instanceof RaftError) return error
  const codes = errorCodes(error)
  if (codes.includes('LEVEL_CORRUPTION')) {
    return new RaftError('STORAGE_CORRUPT', `${subject} is damaged`, { cause: error })
  }
  if (FULL_DISK.test(errorText(error))) {
    return new RaftError('STORAGE_FULL', `${subject}: the disk is full`, { cause: error })
  }
  if (codes.includes('LEVEL_LOCKED')) {
    const message = `${subject} is in use by another process`
    return new RaftError('FAILED_PRECONDITION', message, { cause: error })
  }
  return new RaftError('INTERNAL', `${subject}: storage operation failed`, { cause: error })
}

/** Returns the `code` of a system error, such as `ENOENT`. */
export function systemErrorCode(error: unknown): string | undefined {
  if (!(error instanceof Error) || !('code' in error)) return undefined
  return typeof error.code === 'string' ? error.code : undefined
}

function errorCodes(error: unknown): readonly (string | undefined)[] {
  return error instanceof Error ? [systemErrorCode(error), ...errorCodes(error.cause)] : []
}
