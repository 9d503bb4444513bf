/** Errors that a simulated caller must put up with. */
import type { RaftError } from '../../base/errors.ts'
import { isRaftError } from '../../base/errors.ts'

/** Faults make calls fail, with codes. @throws what is no operating error */
export function expectRaftError(error: unknown): RaftError {
  if (isRaftError(error)) return error
  throw error
}
