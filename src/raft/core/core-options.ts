/**
 * Configuration of the core. Durations are in ticks, sizes are in bytes of entry data, and an
 * `undefined` limit means unlimited. Follows the semantics of etcd-io/raft `raft.go` (`Config`).
 */
import { assert } from '../base/assert.ts'
import type { Random } from '../base/random.ts'
import type { CoreEvent } from './core-event.ts'
import { NO_PEER, type Entry, type Index, type PeerId } from './log/entry.ts'

/** How read indexes are confirmed: by a round of heartbeats, or by the leader's lease. */
type ReadOnlyMode = 'safe' | 'lease'

/** Options of `RaftCore.restore`. */
export interface CoreOptions {
  /** ID of the local member. */
  readonly id: PeerId
  /** A follower campaigns after [electionTicks, 2 * electionTicks) ticks without a leader. */
  readonly electionTicks: number
  /** Interval between a leader's heartbeats. Must be less than `electionTicks`. */
  readonly heartbeatTicks: number
  /**
   * Interval between heartbeats to learners (an extension to etcd). The heartbeats that confirm
   * reads are not sent to learners, because reads do not need their acknowledgement. Must be less
   * than `electionTicks`. Defaults to `heartbeatTicks`.
   */
  readonly learnerHeartbeatTicks?: number
  /** Used to randomise election timeouts. */
  readonly random: Random
  /** Last index that the state machine has applied. Entries up to it are not delivered again. */
  readonly applied?: Index
  /**
   * Sends writes as messages to an append thread and an apply thread. `advance` must not be called
   * in this mode.
   */
  readonly asyncStorageWrites?: boolean
  /** Checks that an election can be won before incrementing the term. */
  readonly preVote?: boolean
  /**
   * Makes a leader step down when it loses contact with a quorum, and makes members reject vote
   * requests while they hear from a leader.
   */
  readonly checkQuorum?: boolean
  /** Defaults to `safe`. `lease` requires `checkQuorum`. */
  readonly readOnly?: ReadOnlyMode
  /**
   * How long a leader may serve reads locally after sending a round of heartbeats that a quorum
   * acknowledged. The default and maximum is `electionTicks - 2`, because each side may be partway
   * through a tick.
   */
  readonly leaseTicks?: number
  /**
   * Maximum entry bytes per append message. At least one entry is always sent, so 0 means one entry
   * per message.
   */
  readonly maxBytesPerMessage?: number
  /** Maximum bytes of committed entries per `Ready`. At least one entry is always delivered. */
  readonly maxCommittedBytesPerReady?: number
  /** Proposals are dropped while more than this many bytes are uncommitted. */
  readonly maxUncommittedBytes?: number
  /** Maximum in-flight appends per follower. Defaults to {@link DEFAULT_INFLIGHT_MESSAGES}. */
  readonly maxInflightMessages?: number
  /** Maximum in-flight entry bytes per follower. */
  readonly maxInflightBytes?: number
  /** A follower drops proposals instead of forwarding them to the leader. */
  readonly disableProposalForwarding?: boolean
  /** Skips validation of configuration changes, for applications that do their own. */
  readonly disableConfChangeValidation?: boolean
  /** A leader that is removed or demoted steps down when the change is applied. */
  readonly stepDownOnRemoval?: boolean
  /**
   * An extension to etcd: vote messages report committed configuration changes, and a member that
   * has no leader and may not campaign tells the voters about those changes. Without this, a group
   * can be stuck forever if its leader demotes or removes itself and disappears before the others
   * learn that the change is committed.
   */
  readonly informVoters?: boolean
  /**
   * An extension to etcd: of two members that request pre-votes at the same time, one withdraws.
   * Otherwise both would win the pre-vote and then split the vote.
   */
  readonly breakTies?: boolean
  /**
   * Lets a candidate become leader on the votes of others before its own vote is on disk, as etcd
   * does. This is unsafe with asynchronous storage writes: after a crash, the member could be
   * elected again in the same term with a different log. Meant for test scripts that expect etcd's
   * behaviour.
   */
  readonly leadsBeforeOwnVote?: boolean
  /** Returns an entry's size for the byte limits. Defaults to the length of its data. */
  readonly entrySize?: (entry: Pick<Entry, 'type' | 'data'>) => number
  /** Called synchronously for every event. Must not call back into the core. */
  readonly onEvent?: (event: CoreEvent) => void
}

/** Options with every default filled in. */
export interface ResolvedOptions extends Required<CoreOptions> {}

/** The value commonly used with etcd. */
const DEFAULT_INFLIGHT_MESSAGES = 256

const UNLIMITED = Number.MAX_SAFE_INTEGER

const DEFAULTS = {
  applied: 0,
  asyncStorageWrites: false,
  preVote: false,
  checkQuorum: false,
  readOnly: 'safe' as ReadOnlyMode,
  maxBytesPerMessage: UNLIMITED,
  maxUncommittedBytes: UNLIMITED,
  maxInflightMessages: DEFAULT_INFLIGHT_MESSAGES,
  maxInflightBytes: UNLIMITED,
  disableProposalForwarding: false,
  disableConfChangeValidation: false,
  stepDownOnRemoval: false,
  informVoters: false,
  breakTies: false,
  leadsBeforeOwnVote: false,
  entrySize: (entry: Pick<Entry, 'data'>): number => entry.data.length,
  onEvent: (): void => undefined,
}

/** Validates `options` and fills in defaults. Invalid options fail an assertion. */
export function resolveOptions(options: CoreOptions): ResolvedOptions {
  const resolved = {
    ...DEFAULTS,
    learnerHeartbeatTicks: options.heartbeatTicks,
    leaseTicks: Math.max(0, options.electionTicks - 2),
    maxCommittedBytesPerReady: options.maxBytesPerMessage ?? UNLIMITED,
    ...options,
  }
  assert(Number.isSafeInteger(options.id) && options.id > NO_PEER, 'id must be a positive integer')
  assert(resolved.heartbeatTicks > 0, 'heartbeatTicks must be positive')
  assert(
    resolved.electionTicks > resolved.heartbeatTicks,
    'electionTicks must exceed heartbeatTicks',
  )
  assert(
    resolved.electionTicks > resolved.learnerHeartbeatTicks,
    'electionTicks must exceed learnerHeartbeatTicks',
  )
  assert(resolved.maxInflightMessages > 0, 'maxInflightMessages must be positive')
  assert(
    resolved.maxInflightBytes >= Math.min(resolved.maxBytesPerMessage, resolved.maxInflightBytes),
    'maxInflightBytes must fit one message',
  )
  assert(resolved.readOnly === 'safe' || resolved.checkQuorum, 'lease reads require checkQuorum')
  return resolved
}
