/**
 * Handles read requests on the leader. `reads.ts` tracks their confirmation. Source: Ongaro §6.4,
 * etcd-io/raft `raft.go`.
 */
import type { Index } from '../log/entry.ts'
import type { ReadIndexRequest } from '../message.ts'
import type { LeaderState, Raft } from '../raft.ts'
import { MAX_WAITING_READS, type PendingRead } from './reads.ts'
import { broadcastHeartbeat, committedInTerm } from '../roles/replication.ts'

/** Handles a read from this member or one forwarded by a follower. */
export function onReadIndex(raft: Raft, leader: LeaderState, message: ReadIndexRequest): void {
  const read = { from: message.from, context: message.context }
  if (committedInTerm(raft)) {
    serve(raft, leader, [read])
    return
  }
  leader.earlyReads.push(read)
  if (leader.earlyReads.length > MAX_WAITING_READS) leader.earlyReads.shift()
}

/** Serves the reads that were waiting for this term's first commit. Call after every commit. */
export function serveEarlyReads(raft: Raft, leader: LeaderState): void {
  if (leader.earlyReads.length === 0 || !committedInTerm(raft)) return
  const reads = leader.earlyReads
  leader.earlyReads = []
  serve(raft, leader, reads)
}

/** Answers all confirmed reads. Call after a heartbeat response and when the voters change. */
export function respondToConfirmedReads(raft: Raft, leader: LeaderState): void {
  for (const read of leader.reads.confirm(raft.tracker.membership.voters, raft.id))
    respond(raft, read, read.index)
}

/**
 * Returns the round number to put in a regular heartbeat. With lease reads, this opens a new round.
 * Otherwise it returns the latest round that a read is waiting for.
 */
export function heartbeatRound(raft: Raft, leader: LeaderState): number {
  if (raft.options.readOnly === 'lease') return leader.reads.openRound(raft.now)
  return leader.reads.pendingRound
}

function serve(raft: Raft, leader: LeaderState, reads: readonly PendingRead[]): void {
  const index = raft.log.committed
  const { readOnly, leaseTicks } = raft.options
  const leased = readOnly === 'lease' && leader.reads.holdsLease(raft.now, leaseTicks)
  const { voters } = raft.tracker.membership
  if (leased || (voters.isSingleton && voters.has(raft.id))) {
    for (const read of reads) respond(raft, read, index)
    return
  }
  const round = leader.reads.openRound(raft.now)
  for (const read of reads) leader.reads.add(read, index)
  const { heartbeatTicks, learnerHeartbeatTicks } = raft.options
  const toLearners = learnerHeartbeatTicks <= heartbeatTicks
  broadcastHeartbeat(raft, round, (_, { isLearner }) => toLearners || !isLearner)
}

function respond(raft: Raft, { from, context }: PendingRead, index: Index): void {
  if (from === raft.id) raft.readStates.push({ index, context })
  else raft.send({ type: 'readIndexResp', ...raft.envelope(from), index, context })
}
