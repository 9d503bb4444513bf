/** Invariants that are checked on a node's state after every event that touches it. */
import type { ConfState, Index, PeerId, Term } from '../../../core/log/entry.ts'
import type { Role } from '../../../core/ready.ts'
import type { RaftCore } from '../../../core/raft-core.ts'
import type { CoreStatus } from '../../../core/status.ts'
import { INFLIGHT_MESSAGES_MAX } from '../../../runtime/options.ts'
import { quorumSatisfies, type GlobalLog } from './global-log.ts'
import type { SimDisk } from '../environment/sim-disk.ts'
import type { Verdict } from './verdict.ts'

/** The state of a node instance after the previous event. */
export interface NodeView {
  readonly role: Role
  readonly term: Term
  readonly commit: Index
  readonly conf: ConfState
  readonly lastIndex: Index
  readonly appliedIndex: Index
  readonly membership: object
}

/** The node to check. */
interface ObservedNode {
  readonly instance: string
  readonly disk: SimDisk
  readonly core: RaftCore
  /** Compared by identity. The object is replaced when the membership changes. */
  readonly membership: object
  /** The index that the state machine has reached. */
  readonly appliedIndex: Index
  readonly before: NodeView | undefined
}

/** The node to check, with its current status. */
interface ObservedStatus extends ObservedNode {
  readonly status: CoreStatus
}

/** Returns a member's disk, or `lost` if the member is gone. */
type DiskLookup = (peer: PeerId) => SimDisk | 'lost' | undefined

export class NodeChecks {
  readonly #verdict: Verdict
  readonly #log: GlobalLog
  readonly #diskOf: DiskLookup

  constructor(verdict: Verdict, log: GlobalLog, diskOf: DiskLookup) {
    this.#verdict = verdict
    this.#log = log
    this.#diskOf = diskOf
  }

  /** Checks a node and returns the view to compare against next time. */
  observe(node: ObservedNode): NodeView {
    const { core, before, instance } = node
    if (before !== undefined && isUnchanged(node, before)) {
      if (before.role === 'leader') this.#checkReplicationProgress(instance, core.progress())
      return before
    }
    return this.#checkStatus({ ...node, status: core.status() })
  }

  #checkStatus(node: ObservedStatus): NodeView {
    const { status, before, instance, appliedIndex, membership } = node
    const { hard, role, conf } = status
    const commitChanged = before === undefined || before.commit !== hard.commit
    if (commitChanged) this.#verdict.mix(hard.commit)
    this.#checkIndexOrder(node)
    if (hard.commit > this.#log.last) this.#checkCommit(node)
    const isCampaigning = role === 'preCandidate' || role === 'candidate'
    if (isCampaigning && before?.role !== role) this.#checkConfiguration(node)
    if (role === 'leader') {
      this.#log.recordLeader(hard.term, instance)
      this.#checkReplicationProgress(instance, status.progress)
      if (before?.role !== 'leader' || before.term !== hard.term) this.#checkNewLeader(node)
    }
    const { term, commit } = hard
    const { lastIndex } = status
    return { role, term, commit, conf, lastIndex, appliedIndex, membership }
  }

  #checkIndexOrder({ instance, status, appliedIndex, disk, before }: ObservedStatus): void {
    const { hard, lastIndex, applied } = status
    const ordered =
      applied <= appliedIndex && appliedIndex <= hard.commit && hard.commit <= lastIndex
    if (!ordered) {
      const indexes = `applied ${applied}/${appliedIndex}, commit ${hard.commit}, last ${lastIndex}`
      this.#verdict.fail('index-order', `${instance}: ${indexes}`)
    }
    if (before !== undefined && (hard.commit < before.commit || hard.term < before.term)) {
      this.#verdict.fail('index-order', `${instance}: commit index or term decreased`)
    }
    if (disk.hardState.term > hard.term) {
      this.#verdict.fail('vote-durability', `${instance}: the term on disk is ahead of the core`)
    }
  }

  /**
   * Checks that a new commit index comes from a leader, and that its entry is from the leader's
   * term and is stored by a quorum.
   */
  #checkCommit({ instance, status, before }: ObservedStatus): void {
    const { commit } = status.hard
    if (before?.role !== 'leader') {
      const detail = `${instance} has commit index ${commit}, expected at most ${this.#log.last}`
      this.#verdict.fail('commit-durability', detail)
      return
    }
    const holds = (peer: PeerId): boolean => {
      const disk = this.#diskOf(peer)
      return disk === 'lost' || disk?.holds(commit, before.term) === true
    }
    const isSafe = quorumSatisfies(before.conf, holds) || quorumSatisfies(status.conf, holds)
    if (!isSafe) {
      const detail = `${instance} commits entry ${commit} in term ${before.term} without a quorum`
      this.#verdict.fail('commit-durability', detail)
      return
    }
    const { voters, votersOutgoing } = before.conf
    for (const peer of [...voters, ...votersOutgoing, ...status.conf.voters]) {
      const disk = this.#diskOf(peer)
      if (disk === undefined || disk === 'lost' || disk.term(commit) !== before.term) continue
      this.#log.commit(disk, commit, before.term)
      if (this.#log.last >= commit) return
    }
    this.#verdict.fail('commit-durability', `${instance}: no disk holds entry ${commit}`)
  }

  /**
   * Checks that a candidate has applied every membership change that it knows to be committed
   * (Ongaro §4.1).
   */
  #checkConfiguration({ instance, status }: ObservedStatus): void {
    const { applied, hard } = status
    for (let index = applied + 1; index <= hard.commit; index += 1) {
      if (this.#log.committed(index)?.isConfChangeEntry !== true) continue
      const detail = `${instance} campaigns without applying the committed change at ${index}`
      this.#verdict.fail('configuration', detail)
    }
  }

  #checkNewLeader({ instance, status }: ObservedStatus): void {
    const { hard, lastIndex, conf, id } = status
    const voted = (peer: PeerId): boolean => {
      const disk = this.#diskOf(peer)
      if (disk === 'lost' || disk === undefined) return disk === 'lost'
      const { term, vote } = disk.hardState
      return term > hard.term || (term === hard.term && vote === id)
    }
    if (!quorumSatisfies(conf, voted)) {
      this.#verdict.fail('election-safety', `${instance} leads term ${hard.term} without a quorum`)
    }
    const requiredIndex = this.#log.lastBefore(hard.term)
    if (lastIndex >= requiredIndex) return
    const detail = `${instance} leads term ${hard.term} with ${lastIndex} entries, ${requiredIndex}`
    this.#verdict.fail('leader-completeness', `${detail} are committed`)
  }

  #checkReplicationProgress(instance: string, members: CoreStatus['progress']): void {
    for (const [peer, progress] of members) {
      if (progress.inflight > INFLIGHT_MESSAGES_MAX || progress.match >= progress.next) {
        const detail = `${progress.inflight} in flight, match ${progress.match}`
        this.#verdict.fail('bounds', `${instance}: ${peer} has ${detail}, next ${progress.next}`)
      }
    }
  }
}

/** Whether nothing has changed, except possibly a leader's view of its followers. */
function isUnchanged(node: ObservedNode, before: NodeView): boolean {
  const { core, appliedIndex, membership, disk } = node
  return (
    core.commitIndex === before.commit &&
    core.lastIndex === before.lastIndex &&
    appliedIndex === before.appliedIndex &&
    core.term === before.term &&
    core.role === before.role &&
    membership === before.membership &&
    disk.hardState.term <= before.term
  )
}
