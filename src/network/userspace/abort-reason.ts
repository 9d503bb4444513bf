import { SwarmError } from '../../base/errors.ts'

/** Returns the signal's reason as an error. Any other value becomes the cause of a new error. */
export function abortReason(signal: AbortSignal): Error {
  const reason: unknown = signal.reason
  return reason instanceof Error
    ? reason
    : new SwarmError('ABORTED', 'operation cancelled', { cause: reason })
}
