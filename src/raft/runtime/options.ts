/** The components and options of a `Raft`, their defaults, and the runtime's limits. */
import { RaftError } from '../base/errors.ts'
import type { Clock } from '../base/clock.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import type { Environment } from '../base/environment.ts'
import type { LogStore, SnapshotStore } from '../storage/interfaces.ts'
import type { MetricsSink } from './observability/metrics.ts'
import type { ServerId, StateMachine, Transport } from './interfaces.ts'

/** The dependencies of a `Raft`. It opens and closes the stores and the transport itself. */
export interface RaftComponents<R> {
  readonly logStore: LogStore
  readonly snapshotStore: SnapshotStore
  readonly transport: Transport
  readonly stateMachine: StateMachine<R>
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Receives metrics. Nothing is measured if this is omitted. */
  readonly metrics?: MetricsSink
}

/** The components passed to `Raft.open`. `clock`, `random` and `log` are optional. */
export type OpenComponents<R> = Omit<RaftComponents<R>, keyof Environment> & Partial<Environment>

/** Options for `Raft.open`. Only `id` and `address` are required. */
export interface RaftOptions {
  /** Unique ID of this server. It must not be reused after the server is removed. */
  readonly id: ServerId
  /** Address at which other servers reach this one. Opaque to Raft. */
  readonly address: string
  /** Length of one tick. */
  readonly tickMs?: number
  /**
   * Minimum number of ticks without a leader before a follower campaigns. The actual timeout is
   * randomised, up to twice this value.
   */
  readonly electionTicks?: number
  /** Ticks between a leader's heartbeats. */
  readonly heartbeatTicks?: number
  /**
   * Ticks between heartbeats to learners. Useful in clusters with many learners. Must be less than
   * `electionTicks`, and ideally at most half of it. Defaults to `heartbeatTicks`.
   */
  readonly learnerHeartbeatTicks?: number
  /** A new snapshot is taken once this many entries have been applied since the last one. */
  readonly snapshotThreshold?: number
  /** Like `snapshotThreshold`, in bytes of entry data. Bounds the log's memory use. */
  readonly snapshotThresholdBytes?: number
  /**
   * Entries to keep after a snapshot, so that slightly lagging members can catch up from the log.
   */
  readonly trailingEntries?: number
  /** Maximum bytes of entry data to keep after a snapshot. */
  readonly trailingBytes?: number
  /** Default timeout for calls. */
  readonly timeoutMs?: number
  /** Maximum entry bytes per message, up to 512 KiB. At least one entry is always sent. */
  readonly messageBytes?: number
  /** Maximum entry bytes per durable write. One message's entries are never split. */
  readonly writeBytes?: number
  /**
   * Lets `read` with `consistency: 'lease'` return without contacting other members. All members
   * must use the same value. It disables fast failover when a leader's connections close, and a
   * member cannot vote for one election timeout after it starts. See `lease.ts` for the clock
   * requirements.
   */
  readonly leaseReads?: boolean
}

export type ResolvedRaftOptions = Required<RaftOptions>

const MEBIBYTE = 1024 * 1024

/** Default and upper bound for `messageBytes`. */
export const MESSAGE_BYTES_MAX = 512 * 1024
/** Default and upper bound for `writeBytes`. Any excess goes into the next write. */
export const WRITE_BYTES_MAX = 4 * MEBIBYTE

const DEFAULTS = {
  tickMs: 100,
  electionTicks: 10,
  heartbeatTicks: 1,
  snapshotThreshold: 8192,
  snapshotThresholdBytes: 32 * MEBIBYTE,
  trailingEntries: 4096,
  trailingBytes: 16 * MEBIBYTE,
  timeoutMs: 10_000,
  messageBytes: MESSAGE_BYTES_MAX,
  writeBytes: WRITE_BYTES_MAX,
  leaseReads: false,
}

/**
 * Maximum size of a command, which must fit in one transport frame. Larger commands fail with
 * INVALID_ARGUMENT.
 */
export const COMMAND_BYTES_MAX = 2 * MEBIBYTE
/** Maximum total size of uncommitted proposals. Further proposals fail with RESOURCE_EXHAUSTED. */
export const UNCOMMITTED_BYTES_MAX = 64 * MEBIBYTE
/** Limits on the messages and entry bytes in flight to one follower. */
export const INFLIGHT_MESSAGES_MAX = 64
export const INFLIGHT_BYTES_MAX = 8 * MEBIBYTE
/** Log size at which compaction no longer waits for snapshot transfers. */
export const LOG_BYTES_MAX = 256 * MEBIBYTE
/** Time that the state machine may use per event loop iteration. */
export const APPLY_SLICE_MS = 2
/** Maximum entries per call to the state machine, so that a time slice can end between calls. */
export const APPLY_CHUNK_ENTRIES = 64
/** A changed commit index is written on its own after this long without any other write. */
export const COMMIT_WRITE_DELAY_MS = 500
/** Delay before retrying a failed snapshot. */
export const SNAPSHOT_RETRY_MS = 30_000
/**
 * A learner within this many entries of the leader can be promoted. Some lag is allowed because a
 * learner never fully catches up under load.
 */
export const CAUGHT_UP_ENTRIES = 100
/** Learner catch-up (staging) is abandoned after this many election timeouts without progress. */
export const CATCH_UP_STALL_TIMEOUTS = 20
/** Default timeout for learner catch-up. */
export const STAGING_TIMEOUT_MS = 600_000
/** Maximum size for `restore`. The state is replicated through the log and held in memory. */
export const RESTORE_BYTES_MAX = 128 * MEBIBYTE
/** Size of each chunk of a restored state. */
export const RESTORE_CHUNK_BYTES = 256 * 1024
/** Maximum number of non-members whose IDs are remembered in order to respond to them. */
export const NON_MEMBERS_MAX = 64

/**
 * Validates `options` and fills in defaults.
 * @throws INVALID_ARGUMENT
 */
export function resolveRaftOptions(options: RaftOptions): ResolvedRaftOptions {
  const heartbeatTicksDefault = options.heartbeatTicks ?? DEFAULTS.heartbeatTicks
  const resolved = { ...DEFAULTS, learnerHeartbeatTicks: heartbeatTicksDefault, ...options }
  if (resolved.id === '') throw new RaftError('INVALID_ARGUMENT', 'raft: id must not be empty')
  const { electionTicks, heartbeatTicks, trailingEntries } = resolved
  for (const [name, value] of Object.entries(resolved)) {
    if (typeof value === 'number' && !(Number.isFinite(value) && value >= 0)) {
      throw new RaftError('INVALID_ARGUMENT', `raft: ${name} is not a positive number`)
    }
  }
  if (heartbeatTicks < 1 || electionTicks <= heartbeatTicks || resolved.tickMs <= 0) {
    throw new RaftError('INVALID_ARGUMENT', 'raft: electionTicks must exceed heartbeatTicks')
  }
  if (electionTicks <= resolved.learnerHeartbeatTicks) {
    throw new RaftError('INVALID_ARGUMENT', 'raft: electionTicks must exceed learnerHeartbeatTicks')
  }
  if (resolved.messageBytes > MESSAGE_BYTES_MAX || resolved.writeBytes > WRITE_BYTES_MAX) {
    throw new RaftError('INVALID_ARGUMENT', 'raft: messageBytes or writeBytes is too large')
  }
  if (resolved.snapshotThreshold < 1 || !Number.isInteger(trailingEntries)) {
    throw new RaftError('INVALID_ARGUMENT', 'raft: snapshotThreshold must be at least 1')
  }
  return resolved
}
