/** Finds out whether this node can reach a leader at the moment. */
import { isSwarmError } from '../base/errors.ts'
import type { SwarmMember } from '../cluster/member.ts'

/** Long enough for a round trip over a satellite link. */
const READ_TIMEOUT_MS = 3_000

/**
 * Asks the leader, because a node remembers it for a while after the link has failed.
 * @throws the signal's reason
 */
export async function isCutOff(
  raft: Pick<SwarmMember['raft'], 'leader' | 'read'>,
  signal: AbortSignal,
): Promise<boolean> {
  if (raft.leader === undefined) return true
  try {
    return await raft.read(() => false, { timeoutMs: READ_TIMEOUT_MS, signal })
  } catch (error) {
    signal.throwIfAborted()
    if (isSwarmError(error)) return true
    throw error
  }
}
