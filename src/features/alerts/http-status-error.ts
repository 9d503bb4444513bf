/** The error for a webhook response whose status is not 2xx, and the rules for retrying it. */
import { STATUS_CODES } from 'node:http'
import { SwarmError } from '../../base/errors.ts'

/** A longer `Retry-After` is shortened to this, so that one response cannot silence a webhook. */
export const RETRY_AFTER_MAX_MS = 15 * 60_000

/** A local proxy returns these when the uplink is down. */
const GATEWAY_ERRORS: ReadonlySet<number> = new Set([502, 503, 504])

/** Captive portals and filtering proxies return these, or a redirect. */
const INTERCEPTIONS: ReadonlySet<number> = new Set([403, 407, 511])

/** Statuses that blame the size or the content of a message. */
const MESSAGE_ERRORS: ReadonlySet<number> = new Set([400, 413, 422, 431])

/** Statuses that usually concern every message, unless a filter or a bug rejects just one. */
const AMBIGUOUS_ERRORS: ReadonlySet<number> = new Set([403, 404, 406, 409, 415, 451, 500])

/** The number of failures, about a minute's worth, after which such a message is suspected. */
const AMBIGUOUS_FAILURES_MAX = 6

export interface ErrorResponse {
  readonly status: number
  /** The delay that `Retry-After` asks for, or 0. */
  readonly retryAfterMs: number
}

export class HttpStatusError extends SwarmError {
  readonly response: ErrorResponse

  constructor({ status, retryAfterMs }: ErrorResponse) {
    super(GATEWAY_ERRORS.has(status) ? 'UNAVAILABLE' : 'FAILED_PRECONDITION', statusText(status))
    this.response = { status, retryAfterMs: Math.min(retryAfterMs, RETRY_AFTER_MAX_MS) }
  }

  /** Whether the response is certainly from the receiver, so that other managers need not try. */
  get isFinal(): boolean {
    const { status } = this.response
    return status >= 400 && !GATEWAY_ERRORS.has(status) && !INTERCEPTIONS.has(status)
  }
}

/** Returns the delay that the receiver requested with `Retry-After`, or 0. */
export function requestedDelayMs(error: unknown): number {
  return error instanceof HttpStatusError ? error.response.retryAfterMs : 0
}

/** Whether the receiver might accept another message. `failures` counts the attempts before. */
export function blamesMessage(error: unknown, failures: number): boolean {
  if (!(error instanceof HttpStatusError)) return false
  const { status } = error.response
  return (
    MESSAGE_ERRORS.has(status) ||
    (AMBIGUOUS_ERRORS.has(status) && failures >= AMBIGUOUS_FAILURES_MAX)
  )
}

function statusText(status: number): string {
  const text = `the receiver returned ${status} ${STATUS_CODES[status] ?? ''}`.trimEnd()
  if (status < 400) return `${text}; redirects are not followed, so use the final URL`
  if (status === 401 || status === 403) return `${text}; check the credentials in the URL`
  return status === 429 || status >= 500 ? text : `${text}; check the URL and the webhook's type`
}
