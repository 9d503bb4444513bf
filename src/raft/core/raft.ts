/**
 * The state of one member: its role, log and outgoing messages. The rules are in the modules that
 * take a `Raft`: the entry points `step.ts` and `ticking.ts`; the roles `follower.ts`,
 * `candidate.ts` and `leader.ts`; and `elections.ts`, `replication.ts`, `append-handler.ts`,
 * `conf-changes.ts`, `read-requests.ts`, `transfer.ts` and `applied.ts`. This class is internal to
 * the core, whose public interface is `raft-core.ts`.
 *
 *                 timeout                won pre-vote               won vote
 *   follower ---------------> preCandidate ---------> candidate ---------------> leader
 *     ^  ^  \___________________________________________^  |  ^                    |
 *     |  |            timeout without pre-vote, transfer   |  |__ timeout          |
 *     |  |_________________________________________________|                       |
 *     |           lost, or a leader or a higher term is heard                      |
 *     |____________________________________________________________________________|
 *                     a higher term, quorum lost, removed
 *
 * Invariants: `term` never decreases; `vote` changes at most once per term; `leader` is defined
 * exactly while the role is leader; responses that promise durability wait in `afterAppend` until
 * the preceding write completes. Follows the semantics of etcd-io/raft `raft.go`.
 */
import { assert } from '../base/assert.ts'
import type { CoreEvent } from './core-event.ts'
import type { ResolvedOptions } from './core-options.ts'
import { restoreTracker } from './membership/conf-changer.ts'
import { NO_PEER, type HardState, type Index, type PeerId, type Term } from './log/entry.ts'
import { ForwardedReads } from './reads/forwarded-reads.ts'
import { isSilent, leaderTimeoutTicks, type PeerTiming } from './peer-timing.ts'
import { LeaderReads, type PendingRead } from './reads/reads.ts'
import type { Message } from './message.ts'
import { RaftLog } from './log/raft-log.ts'
import type { LogView, ReadState, Role } from './ready.ts'
import { Tracker } from './membership/tracker.ts'

/**
 * State that exists only while leading. It is discarded on every role change, so no flag can
 * outlive the role (see the bug family `endless-transfer`).
 */
export class LeaderState {
  /** Target of the leadership transfer in progress. */
  transferee: PeerId = NO_PEER
  /** Tick at which the transfer started. */
  transferSince = 0
  /** No configuration change is accepted until this index is applied. */
  pendingConfIndex: Index
  /** Bytes of proposals that are not yet applied. */
  uncommittedBytes = 0
  /** Ticks since the last heartbeat to learners. */
  learnersElapsed = 0
  readonly reads = new LeaderReads()
  /** Reads that arrived before the first commit of this term (see the bug family `early-read`). */
  earlyReads: PendingRead[] = []

  constructor(lastIndex: Index) {
    this.pendingConfIndex = lastIndex
  }
}

/** The allowed role transitions. */
const TRANSITIONS: Readonly<Record<Role, readonly Role[]>> = {
  follower: ['follower', 'preCandidate', 'candidate'],
  preCandidate: ['follower', 'preCandidate', 'candidate'],
  candidate: ['follower', 'preCandidate', 'candidate', 'leader'],
  leader: ['follower'],
}

/** One member's state. */
export class Raft {
  /** Replaced as a whole by `RaftCore.reconfigure`. */
  options: ResolvedOptions
  readonly id: PeerId
  /** Link timing by peer, where known. Set by `RaftCore.setPeerTimings`. */
  peerTimings: ReadonlyMap<PeerId, PeerTiming> = new Map()
  readonly log: RaftLog
  tracker: Tracker
  term: Term = 0
  /** The candidate that this member voted for in `term`. */
  vote: PeerId = NO_PEER
  /** The leader of `term`, if known. */
  lead: PeerId = NO_PEER
  /** Votes received in this campaign. */
  votes = new Map<PeerId, boolean>()
  leader: LeaderState | undefined
  readonly forwardedReads: ForwardedReads
  /** Ticks since this core was created. Used to measure leases. */
  now = 0
  /** Ticks since the last message from the leader or, on a leader, since the last quorum check. */
  electionElapsed = 0
  heartbeatElapsed = 0
  /** Ticks without a leader before this member campaigns. Randomised on every role change. */
  electionTimeout = 0
  /** Messages that can be sent immediately. */
  messages: Message[] = []
  /** Messages that can be sent once all preceding writes are durable. */
  afterAppend: Message[] = []
  readStates: ReadState[] = []
  #role: Role = 'follower'
  /** No votes are granted before this tick, to honour any lease from before a restart. */
  #noVotesUntil = 0

  constructor(options: ResolvedOptions, view: LogView) {
    this.options = options
    this.id = options.id
    this.forwardedReads = new ForwardedReads(options.random)
    const { hard, conf } = view.initialState()
    this.log = new RaftLog(view, {
      entrySize: options.entrySize,
      maxApplyingBytes: options.maxCommittedBytesPerReady,
      applyUnstable: !options.asyncStorageWrites,
      emit: (event) => {
        this.emit(event)
      },
    })
    this.tracker = restoreTracker(new Tracker(options), conf, this.log.lastIndex)
    this.emit({ type: 'configurationChanged', conf: this.tracker.confState() })
    this.#load(hard)
    if (options.applied > 0) this.log.appliedTo(options.applied, 0)
    this.becomeFollower(this.term, NO_PEER)
    this.emit({
      type: 'restored',
      voters: this.tracker.membership.voters.ids,
      term: this.term,
      commit: this.log.committed,
      applied: this.log.applied,
      last: this.log.last,
    })
  }

  get role(): Role {
    return this.#role
  }

  hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.log.committed }
  }

  /** Whether this member may campaign: it must be a voter with no pending snapshot. */
  get promotable(): boolean {
    const progress = this.tracker.progress(this.id)
    return progress !== undefined && !progress.isLearner && this.log.unstable.snapshot === undefined
  }

  /**
   * Whether this member heard from a leader too recently to vote for anyone else. With lease reads,
   * this is also true just after a restart, because the member may have acknowledged a lease before
   * it stopped.
   */
  get inLease(): boolean {
    if (this.now < this.#noVotesUntil) return true
    if (!this.options.checkQuorum || this.lead === NO_PEER) return false
    if (this.electionElapsed < this.options.electionTicks) return true
    return this.electionElapsed < leaderTimeoutTicks(this) && !isSilent(this, this.lead)
  }

  emit(event: CoreEvent): void {
    this.options.onEvent(event)
  }

  /** Returns the envelope fields for a message in the current term. */
  envelope(to: PeerId): { from: PeerId; to: PeerId; term: Term } {
    return { from: this.id, to, term: this.term }
  }

  /**
   * Queues a message. Votes and append acknowledgements promise that state is on disk, so they wait
   * for the pending write. All other messages may be sent before it completes.
   */
  send(message: Message): void {
    const { type } = message
    if (type === 'appResp' || type === 'voteResp' || type === 'preVoteResp') {
      this.afterAppend.push(message)
      return
    }
    assert(message.to !== this.id, `a ${type} message is addressed to its sender`)
    this.messages.push(message)
  }

  becomeFollower(term: Term, lead: PeerId): void {
    this.#enter('follower')
    this.#reset(term)
    this.lead = lead
    this.emit({ type: 'roleChanged', role: 'follower', term })
  }

  /**
   * Starts a pre-vote. Keeps the term and vote, but forgets the leader (see the bug family
   * `pre-vote-lock`).
   */
  becomePreCandidate(): void {
    this.#enter('preCandidate')
    this.votes = new Map()
    this.lead = NO_PEER
    this.emit({ type: 'roleChanged', role: 'preCandidate', term: this.term })
  }

  becomeCandidate(): void {
    this.#enter('candidate')
    this.#reset(this.term + 1)
    this.vote = this.id
    this.emit({ type: 'roleChanged', role: 'candidate', term: this.term })
  }

  /**
   * Becomes leader. Configuration changes are rejected until the existing log has been applied,
   * because the log may contain a pending change from an earlier leader (see the bug family
   * `overlapping-changes`).
   */
  becomeLeader(): LeaderState {
    this.#enter('leader')
    this.#reset(this.term)
    this.lead = this.id
    const leader = new LeaderState(this.log.lastIndex)
    this.leader = leader
    const selfProgress = this.tracker.progress(this.id)
    assert(selfProgress !== undefined, 'a leader must be a member')
    selfProgress.becomeReplicate()
    selfProgress.recentActive = true
    this.emit({ type: 'roleChanged', role: 'leader', term: this.term })
    return leader
  }

  /** Picks a random timeout in [electionTicks, 2 * electionTicks). */
  randomizeElectionTimeout(): void {
    const { electionTicks, random } = this.options
    this.electionTimeout = electionTicks + random.integer(electionTicks)
  }

  #enter(role: Role): void {
    assert(TRANSITIONS[this.#role].includes(role), `a ${this.#role} cannot become ${role}`)
    this.#role = role
    this.leader = undefined
  }

  #reset(term: Term): void {
    assert(term >= this.term, 'the term must not decrease')
    if (term !== this.term) {
      this.term = term
      this.vote = NO_PEER
    }
    this.lead = NO_PEER
    this.electionElapsed = 0
    this.heartbeatElapsed = 0
    this.randomizeElectionTimeout()
    this.votes = new Map()
    this.tracker = this.tracker.withFreshProgress(this.id, this.log.lastIndex)
  }

  #load(hard: HardState): void {
    if (hard.term === 0 && hard.vote === NO_PEER && hard.commit === 0) return
    assert(
      hard.commit >= this.log.committed && hard.commit <= this.log.lastIndex,
      `commit ${hard.commit} is outside the log [${this.log.committed}, ${this.log.lastIndex}]`,
    )
    this.log.commitTo(hard.commit)
    this.term = hard.term
    this.vote = hard.vote
    if (this.options.readOnly === 'lease') this.#noVotesUntil = this.options.electionTicks
  }
}
