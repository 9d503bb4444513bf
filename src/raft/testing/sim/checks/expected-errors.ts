/** Errors that a simulated caller has to tolerate. */
import { isRaftError, type RaftError } from '../../../base/errors.ts'

/** Returns `error` if it is a `RaftError`, which faults can cause. Rethrows anything else. */
export function expectRaftError(error: unknown): RaftError {
  if (isRaftError(error)) return error
  throw error
}
