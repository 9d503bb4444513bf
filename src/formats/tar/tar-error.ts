import { SwarmError } from '../../base/errors.ts'

/** The error for a malformed archive. */
export function badTar(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `tar: ${reason}`)
}
