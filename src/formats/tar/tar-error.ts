import { SwarmError } from '../../base/errors.ts'

/** The error for a malformed archive. */
export function badTar(what: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `tar: ${what}`)
}
