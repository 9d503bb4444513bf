/**
 * Takes snapshots of the state machine and compacts the log.
 * - A snapshot captures the applied index at the time of the request, and is written while later
 *   entries are applied. Only one is taken at a time.
 * - The log is only compacted up to a durable snapshot, and never past what a running transfer
 *   needs. Otherwise the receiver would immediately need another snapshot (NuRaft 118; the
 *   `snapshot-race` bug family).
 */
import type { Clock } from '../../base/clock.ts'
import { RaftError, errorText } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Index, SnapshotMetadata } from '../../core/log/entry.ts'
import type {
  LogStore,
  SnapshotSink,
  SnapshotStore,
  StoredSnapshot,
} from '../../storage/interfaces.ts'
import { SNAPSHOT_GENERATIONS } from '../../storage/snapshot-generations.ts'
import type { LogCache } from '../log/log-cache.ts'
import type { Membership } from '../membership/membership.ts'
import { LOG_BYTES_MAX, SNAPSHOT_RETRY_MS, type ResolvedRaftOptions } from '../options.ts'
import type { StateMachine } from '../interfaces.ts'

interface SnapshotManagerComponents {
  readonly snapshotStore: SnapshotStore
  readonly logStore: LogStore
  readonly stateMachine: StateMachine<unknown>
  readonly cache: LogCache
  readonly clock: Clock
  readonly log: Logger
}

interface SnapshotManagerHooks {
  /** Returns the state machine's position and the membership at that position. */
  readonly position: () => Pick<SnapshotMetadata, 'index' | 'term'> & {
    readonly membership: Membership
  }
  /** Runs a task between two writes to the log. */
  readonly exclusive: (run: () => Promise<void>) => void
  /** Returns the lowest index that a transfer still needs, or `undefined` if there is none. */
  readonly heldIndex: () => Index | undefined
  /** Reports whether a snapshot can be taken at the state machine's current position. */
  readonly canSnapshot: () => boolean
  readonly onTaken: (stored: StoredSnapshot) => void
}

/** When to take snapshots, and how much of the log to keep afterwards. */
type SnapshotLimits = Pick<
  ResolvedRaftOptions,
  'snapshotThreshold' | 'snapshotThresholdBytes' | 'trailingEntries' | 'trailingBytes'
>

/** Manages the snapshots of this node's state machine. */
export class SnapshotManager {
  readonly #components: SnapshotManagerComponents
  #limits: SnapshotLimits
  readonly #hooks: SnapshotManagerHooks
  /** The latest durable snapshot. */
  #newest: StoredSnapshot | undefined
  /** The snapshot in progress. */
  #inProgress: Promise<StoredSnapshot> | undefined
  /** Entry bytes applied since the last snapshot was started. */
  #bytesSinceSnapshot = 0
  /** Earliest monotonic time for a retry after a failure. */
  #retryAtMs = 0
  #stopped = false

  constructor(
    components: SnapshotManagerComponents,
    limits: SnapshotLimits,
    start: { readonly newest: StoredSnapshot | undefined; readonly hooks: SnapshotManagerHooks },
  ) {
    this.#components = components
    this.#limits = limits
    this.#newest = start.newest
    this.#hooks = start.hooks
  }

  get newest(): StoredSnapshot | undefined {
    return this.#newest
  }

  setLimits(limits: SnapshotLimits): void {
    this.#limits = limits
  }

  /**
   * Returns the latest snapshot if every member can accept it. A snapshot that predates the last
   * configuration change may not list the receiver as a member, and the receiver would then reject
   * it. In that case this starts a new snapshot and returns `undefined`.
   */
  sendable(): SnapshotMetadata | undefined {
    const newest = this.#newest?.metadata
    const { membership } = this.#hooks.position()
    if (newest !== undefined && newest.index >= membership.index) return newest
    this.#takeInBackground()
    return undefined
  }

  /** Records `bytes` of applied entries, and takes a snapshot if a threshold is reached. */
  onApplied(bytes: number): void {
    this.#bytesSinceSnapshot += bytes
    const entriesSinceSnapshot = this.#hooks.position().index - (this.#newest?.metadata.index ?? 0)
    const { snapshotThreshold, snapshotThresholdBytes } = this.#limits
    if (
      entriesSinceSnapshot >= snapshotThreshold ||
      this.#bytesSinceSnapshot >= snapshotThresholdBytes
    ) {
      this.#takeInBackground()
    }
  }

  /**
   * Takes a snapshot, or waits for the one in progress. With `force`, takes one even if the current
   * state already has a snapshot.
   * @throws any error from the snapshot store
   */
  async take({ force = false } = {}): Promise<StoredSnapshot> {
    if (this.#stopped) throw new RaftError('SHUTTING_DOWN', 'raft: shutting down')
    if (!this.#hooks.canSnapshot()) {
      throw new RaftError('UNAVAILABLE', 'snapshot: a restore is in progress; retry later')
    }
    this.#inProgress ??= this.#take(force).finally(() => {
      this.#inProgress = undefined
    })
    return this.#inProgress
  }

  /**
   * Deletes all snapshots and entries older than the current state from the disk.
   * @throws UNAVAILABLE while a transfer needs them, or any error from `take`
   */
  async eraseHistory(): Promise<void> {
    for (let generation = 0; generation < SNAPSHOT_GENERATIONS; generation += 1) {
      await this.#inProgress
      this.#newest = await this.take({ force: true })
    }
    if (this.#hooks.heldIndex() !== undefined) {
      throw new RaftError('UNAVAILABLE', 'the raft log is still needed by a snapshot transfer')
    }
    this.compact({ all: true })
    const erased = Promise.withResolvers<void>()
    this.#hooks.exclusive(async () => {
      await this.#components.logStore.purge?.()
      erased.resolve()
    })
    await erased.promise
  }

  /** Takes a snapshot after a restore, so that the restored data can be compacted from the log. */
  onRestored(): void {
    this.#takeInBackground()
  }

  /** Records that a snapshot from the leader was installed. */
  installed(stored: StoredSnapshot): void {
    this.#newest = stored
    this.#bytesSinceSnapshot = 0
  }

  /** Stops taking snapshots, and waits for the one in progress to succeed or fail. */
  async stop(): Promise<void> {
    this.#stopped = true
    await Promise.allSettled([this.#inProgress])
  }

  /**
   * Drops log entries that a snapshot covers; with `all`, keeps no trailing entries. Also call this
   * when a transfer ends.
   */
  compact({ all = false } = {}): void {
    const newest = this.#newest?.metadata
    if (newest === undefined || this.#stopped) return
    const index = all ? newest.index : this.#compactionIndex(newest.index)
    const { cache, logStore } = this.#components
    if (index < cache.firstIndex()) return
    this.#hooks.exclusive(async () => {
      const term = cache.term(index)
      if (typeof term !== 'number' || index < cache.firstIndex()) return
      await logStore.compact({ index, term, conf: newest.conf })
      cache.compact(index)
    })
  }

  #compactionIndex(snapshotIndex: Index): Index {
    const { cache } = this.#components
    const { trailingEntries, trailingBytes } = this.#limits
    const target = Math.max(snapshotIndex - trailingEntries, cache.indexBeforeBytes(trailingBytes))
    const index = Math.min(snapshotIndex, target)
    const held = this.#hooks.heldIndex()
    return held === undefined || cache.sizeBytes > LOG_BYTES_MAX ? index : Math.min(index, held)
  }

  #takeInBackground(): void {
    const { clock, log } = this.#components
    if (this.#inProgress !== undefined || this.#stopped || !this.#hooks.canSnapshot()) return
    if (clock.monotonicMs() < this.#retryAtMs || this.#hooks.position().index === 0) return
    this.take().catch((error: unknown) => {
      this.#retryAtMs = clock.monotonicMs() + SNAPSHOT_RETRY_MS
      log.error({ err: errorText(error) }, 'snapshot failed, will retry')
    })
  }

  async #take(force: boolean): Promise<StoredSnapshot> {
    const { index, term, membership } = this.#hooks.position()
    if (index === 0)
      throw new RaftError('FAILED_PRECONDITION', 'snapshot: nothing has been applied yet')
    if (!force && this.#newest?.metadata.index === index) return this.#newest
    this.#bytesSinceSnapshot = 0
    const chunks = this.#components.stateMachine.snapshot()[Symbol.asyncIterator]()
    // Start the iterator now, so that a lazily captured view still reflects the current state.
    const first = chunks.next()
    first.catch(() => {}) // Awaited in #write. Avoids an unhandled rejection until then.
    const metadata = { index, term, conf: membership.conf }
    const sink = await this.#components.snapshotStore.create(metadata, membership.encode())
    const stored = await this.#write(sink, chunks, first)
    this.#components.log.info({ index, term, sizeBytes: stored.sizeBytes }, 'took a snapshot')
    if (index > (this.#newest?.metadata.index ?? 0)) this.#newest = stored
    this.compact()
    this.#hooks.onTaken(stored)
    return stored
  }

  async #write(
    sink: SnapshotSink,
    chunks: AsyncIterator<Uint8Array>,
    first: Promise<IteratorResult<Uint8Array>>,
  ): Promise<StoredSnapshot> {
    try {
      for (let step = await first; step.done !== true; step = await chunks.next()) {
        await sink.write(step.value)
      }
      return await sink.commit()
    } catch (error) {
      await sink.cancel()
      throw error
    }
  }
}
