/** Tells apart the reasons why a check can end without applying a bundle. */
import { CommandError } from '../../../base/command-error.ts'
import { isSwarmError, systemErrorCode } from '../../../base/errors.ts'
import { ApiError, ConnectionError } from '../../../client/connection.ts'

/** Ends a check before it has changed the stack. */
export class Setback extends Error {
  override readonly name = 'Setback'
  /** `missing` means that the server answered, but did not supply the file. */
  readonly kind: 'unreachable' | 'missing' | 'refused' | 'postponed'

  constructor(kind: Setback['kind'], message: string) {
    super(message)
    this.kind = kind
  }
}

/** Whether an error comes from the circumstances, and not from a bug. */
export function isOperational(error: unknown): boolean {
  const types = [Setback, ApiError, ConnectionError, CommandError]
  if (types.some((type) => error instanceof type)) return true
  return isSwarmError(error) || systemErrorCode(error) !== undefined
}
