/** The runtime's core configuration: asynchronous writes, quorum checks and bounded windows. */
import type { CoreOptions } from '../core/core-options.ts'
import * as limits from './options.ts'

type CoreOptionName =
  | 'electionTicks'
  | 'heartbeatTicks'
  | 'learnerHeartbeatTicks'
  | 'leaseReads'
  | 'messageBytes'

/** Returns the core's options, except for the member's ID, random source and applied index. */
export function coreOptions(
  options: Pick<limits.ResolvedRaftOptions, CoreOptionName>,
): Omit<CoreOptions, 'id' | 'random' | 'applied'> {
  const { electionTicks, heartbeatTicks, learnerHeartbeatTicks, leaseReads, messageBytes } = options
  return {
    electionTicks,
    heartbeatTicks,
    learnerHeartbeatTicks,
    asyncStorageWrites: true,
    preVote: true,
    checkQuorum: true,
    // Followers honour leases. The leader measures its own lease in real time (`lease.ts`), so the
    // core still confirms every read index with a heartbeat round.
    readOnly: leaseReads ? 'lease' : 'safe',
    leaseTicks: 0,
    maxBytesPerMessage: messageBytes,
    maxUncommittedBytes: limits.UNCOMMITTED_BYTES_MAX,
    maxInflightMessages: limits.INFLIGHT_MESSAGES_MAX,
    maxInflightBytes: limits.INFLIGHT_BYTES_MAX,
    disableProposalForwarding: true,
    stepDownOnRemoval: true,
    informVoters: true,
    breakTies: true,
  }
}
