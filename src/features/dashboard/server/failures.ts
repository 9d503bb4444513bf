/** Turns errors into the status and message that the browser receives. */
import { redactError } from '../../../api/access/reader-view.ts'
import { toHttpError } from '../../../http/status.ts'
import { AssertionError } from '../../../base/assert.ts'
import { CommandError } from '../../../base/command-error.ts'
import { errorText, isSwarmError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/log.ts'
import { ApiError, ConnectionError } from '../../../client/connection.ts'

export interface Failure {
  readonly message: string
  readonly status: number
}

/**
 * If `signal` has aborted, its reason is reported instead of the error that it caused.
 * @throws AssertionError, which must stop the process
 */
export function toFailure(error: unknown, signal: AbortSignal, log: Logger): Failure {
  if (error instanceof AssertionError) throw error
  const cause: unknown = signal.aborted ? signal.reason : error
  const status = statusOf(cause)
  if (status === undefined) log.error({ err: cause }, 'dashboard request failed')
  const message = cause instanceof ConnectionError ? cause.message : errorText(cause)
  return { message: redactError(message), status: status ?? 500 }
}

function statusOf(error: unknown): number | undefined {
  if (isSwarmError(error)) return error.code === 'UNAUTHENTICATED' ? 401 : toHttpError(error).status
  // A 401 from the API is about a registry, and must not sign the user out.
  if (error instanceof ApiError) return error.status === 401 ? 403 : error.status
  if (error instanceof CommandError) return 400
  return error instanceof ConnectionError ? 502 : undefined
}
