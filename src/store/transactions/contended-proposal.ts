/**
 * Retries read-modify-write proposals. If another proposal wrote the object in between, the state
 * machine rejects the write (OUT_OF_SEQUENCE), and the actions are derived again from the newer
 * object.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Action, Proposer } from './transaction.ts'

/**
 * Maximum attempts for a contended proposal. One competitor wins each round, so this is enough for
 * seven managers that each admit their maximum of 16 concurrent joins, all with one-time tokens.
 */
export const CONTENDED_ATTEMPTS_MAX = 128

/**
 * Proposes the actions that `derive` builds from the current store, and retries while the error
 * satisfies `isContention`. A rejected entry is applied locally before the rejection is reported,
 * so each attempt sees the write that made the previous attempt fail.
 * @throws the errors of `derive` and `propose`; RESOURCE_EXHAUSTED after `CONTENDED_ATTEMPTS_MAX`
 * attempts
 */
export async function proposeContended(
  proposer: Proposer,
  derive: () => readonly Action[],
  isContention: (error: unknown) => boolean = isOutOfSequence,
): Promise<void> {
  let lastError: unknown
  for (let attempt = 0; attempt < CONTENDED_ATTEMPTS_MAX; attempt += 1) {
    const actions = derive()
    try {
      await proposer.propose(actions)
      return
    } catch (error) {
      if (!isContention(error)) throw error
      lastError = error
    }
  }
  const message = 'swarm: too many concurrent changes; try again shortly'
  throw new SwarmError('RESOURCE_EXHAUSTED', message, { cause: lastError })
}

/** Whether `error` means that the object changed after it was read. */
export function isOutOfSequence(error: unknown): boolean {
  return isSwarmError(error, 'OUT_OF_SEQUENCE')
}
