/** Tells the errors that a request causes from those of the circumstances. */
import { CommandError } from '../base/command-error.ts'
import { isSwarmError } from '../base/errors.ts'
import { ApiError, ConnectionError } from '../client/connection.ts'
import { HTTP_STATUS } from '../http/status.ts'

/** Whether the request itself was at fault, so that repeating it would not help. */
export function isRejection(error: unknown): error is Error {
  if (error instanceof ApiError)
    return error.status < 500 || error.status === HTTP_STATUS.UNIMPLEMENTED
  return error instanceof CommandError || isSwarmError(error, 'INVALID_ARGUMENT', 'NEWER_FORMAT')
}

/** Whether the daemon could not answer, whatever the request was. */
export function isOutage(error: unknown): boolean {
  if (error instanceof ApiError) return error.status >= HTTP_STATUS.UNAVAILABLE
  return error instanceof ConnectionError
}
