/**
 * Errors on the wire consist of a code that both sides know and a message. Anything other than an
 * operational error becomes INTERNAL. A failed assertion is never sent, and crashes this process
 * instead.
 */
import { AssertionError } from '../../base/assert.ts'
import {
  ERROR_CODES,
  errorText,
  isSwarmError,
  SwarmError,
  type ErrorCode,
} from '../../base/errors.ts'

interface WireError {
  readonly code: ErrorCode
  readonly message: string
}

/** Maximum length of a message on the wire, in characters. */
const MESSAGE_LENGTH_MAX = 4096

/** Converts `error` for sending. Rethrows a failed assertion. */
export function toWireError(error: unknown): WireError {
  if (error instanceof AssertionError) throw error
  const code = isSwarmError(error) ? error.code : 'INTERNAL'
  return { code, message: errorText(error).slice(0, MESSAGE_LENGTH_MAX) }
}

/** Rebuilds the peer's error. An unknown code becomes INTERNAL. */
export function fromWireError(code: string, message: string): SwarmError {
  return new SwarmError(isErrorCode(code) ? code : 'INTERNAL', message)
}

function isErrorCode(code: string): code is ErrorCode {
  return Object.hasOwn(ERROR_CODES, code)
}
