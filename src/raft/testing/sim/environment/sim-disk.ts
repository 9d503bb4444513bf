/**
 * The disk of one node, which outlives the node's processes. It has two layers: the synced state,
 * and the one write in flight (the runtime must never have two). A crash keeps the synced state,
 * while the write in flight is lost, kept or torn. A torn write is detected and truncated when the
 * log is opened. A write failure is permanent, and the write may or may not have reached the disk.
 */
import { RaftError } from '../../../base/errors.ts'
import type { Entry, HardState, Index, Term } from '../../../core/log/entry.ts'
import { EMPTY_BASE, EMPTY_HARD_STATE } from '../../../storage/empty-log.ts'
import type {
  AppendBatch,
  LogContents,
  SnapshotIdentity,
  SnapshotPin,
  StoredSnapshot,
} from '../../../storage/interfaces.ts'
import { SnapshotPins, isSameSnapshot, newestFirst } from '../../../storage/snapshot-generations.ts'
import type { Rng } from '../rng.ts'
import type { EventLoop } from './event-loop.ts'
import type { Host } from '../event.ts'

/** How a disk behaves. */
export interface DiskProfile {
  /** Mean duration of a durable write. */
  meanWriteMs: number
  /** Probability that an unsynced write survives a crash. */
  keepUnsyncedProbability: number
  /** Probability that a lost write leaves a torn record. */
  tornWriteProbability: number
}

/** Hooks that check the invariants before each change to the synced state. */
export interface DiskObserver {
  beforeAppend(disk: SimDisk, batch: AppendBatch): void
  beforeCompact(disk: SimDisk, base: LogContents['base']): void
  beforeReset(disk: SimDisk, base: LogContents['base'], hardState: HardState): void
  onViolation(detail: string): void
}

export const WRITE_KINDS = ['append', 'compact', 'reset', 'snapshot'] as const
export type WriteKind = (typeof WRITE_KINDS)[number]

/** A snapshot on disk. */
export interface DiskSnapshot {
  readonly id: string
  readonly stored: StoredSnapshot
  readonly chunks: readonly Uint8Array[]
}

/** Upper bound on the duration of a write, as a multiple of the mean. */
const WRITE_TIME_FACTOR_MAX = 4

/** Factor applied to write times once the disk is healed. */
const HEALED_FACTOR = 0.01

interface Write {
  readonly host: Host
  readonly kind: WriteKind
  readonly apply: () => void
  readonly entries: number
}

interface DiskComponents {
  readonly loop: EventLoop
  readonly rng: Rng
  readonly profile: DiskProfile
  readonly observer: DiskObserver
}

/** Durable state of one node. */
export class SimDisk {
  readonly id: string
  readonly #components: DiskComponents
  readonly #writes = new Set<Write>()
  /** Synced entries after `base`. */
  entries: Entry[] = []
  base: LogContents['base'] = EMPTY_BASE
  hardState: HardState = EMPTY_HARD_STATE
  snapshots: readonly DiskSnapshot[] = []
  /** Number of entries that the last crash left torn. */
  tornEntries = 0
  /** Mean duration of a write while the disk is slow, otherwise 0. */
  slowMeanMs = 0
  #isHealed = false
  /** A one-time hook that is triggered when the next write of the given kind starts. */
  trap: { readonly kind: WriteKind; readonly trigger: () => void } | undefined
  /** Set while a forced recovery marks this disk's contents as committed. */
  isRecovering = false
  /** Makes the next log write fail. */
  failNext = false
  #snapshotSerial = 0
  /** Snapshots pinned by the current process. Cleared when it crashes. */
  #pins = new SnapshotPins()
  /** The partially received snapshot and its chunks so far. */
  #partial: { readonly identity: SnapshotIdentity; readonly chunks: Uint8Array[] } | undefined
  /** The host whose write failed. It must not write again. */
  #failedHost: Host | undefined

  constructor(id: string, components: DiskComponents) {
    this.id = id
    this.#components = components
  }

  get lastIndex(): Index {
    return this.base.index + this.entries.length
  }

  /** Returns the term of a synced entry, or `undefined` if it is compacted or not yet written. */
  term(index: Index): Term | undefined {
    if (index === this.base.index) return this.base.term
    return this.entries[index - this.base.index - 1]?.term
  }

  /** Whether an entry is durably stored on this disk, in the log or in a snapshot. */
  holds(index: Index, term: Term): boolean {
    return index <= this.base.index || this.term(index) === term
  }

  get newestSnapshotIndex(): Index {
    return this.snapshots[0]?.stored.metadata.index ?? 0
  }

  append(host: Host, batch: AppendBatch): Promise<void> {
    return this.#write(host, {
      kind: 'append',
      entries: batch.entries.length,
      apply: () => {
        this.#components.observer.beforeAppend(this, batch)
        const first = batch.entries[0]
        if (first !== undefined) {
          this.entries.length = Math.max(0, first.index - this.base.index - 1)
          for (const entry of batch.entries) this.entries.push(entry)
        }
        this.hardState = batch.hardState ?? this.hardState
      },
    })
  }

  compact(host: Host, base: LogContents['base']): Promise<void> {
    return this.#write(host, {
      kind: 'compact',
      entries: 0,
      apply: () => {
        if (base.index <= this.base.index) return
        this.#components.observer.beforeCompact(this, base)
        this.entries.splice(0, base.index - this.base.index)
        this.base = base
      },
    })
  }

  reset(host: Host, base: LogContents['base'], hardState: HardState): Promise<void> {
    return this.#write(host, {
      kind: 'reset',
      entries: 0,
      apply: () => {
        this.#components.observer.beforeReset(this, base, hardState)
        this.entries = []
        this.base = base
        this.hardState = hardState
      },
    })
  }

  /**
   * Stores a finished snapshot so that `list` returns it. The disk keeps the two newest snapshots
   * and any that are pinned.
   */
  storeSnapshot(
    host: Host,
    content: SnapshotIdentity,
    chunks: readonly Uint8Array[],
  ): Promise<StoredSnapshot> {
    this.#snapshotSerial += 1
    const { index, term } = content.metadata
    const id = `${term}-${index}-${this.#snapshotSerial}`
    const stored = { ...content, id }
    const apply = (): void => {
      const all = [{ id, stored, chunks }, ...this.snapshots]
      this.snapshots = all.toSorted((a, b) => newestFirst(a.stored, b.stored))
      this.#deleteOldSnapshots()
    }
    return this.#startWrite({ host, kind: 'snapshot', entries: 0, apply }).then(() => stored)
  }

  /** Keeps a snapshot until the returned pin is released or the process ends. */
  pin(id: string): SnapshotPin {
    const pins = this.#pins
    pins.add(id)
    let isHeld = true
    return {
      release: async () => {
        const wasHeld = isHeld
        isHeld = false
        if (wasHeld && pins.remove(id) && pins === this.#pins) this.#deleteOldSnapshots()
      },
    }
  }

  /**
   * Returns the chunks of this snapshot received so far, in an array that the caller appends to.
   * Drops any other partial snapshot.
   */
  resumePartial(identity: SnapshotIdentity): Uint8Array[] {
    const existing = this.#partial
    if (existing !== undefined && isSameSnapshot(existing.identity, identity))
      return existing.chunks
    const chunks: Uint8Array[] = []
    this.#partial = { identity, chunks }
    return chunks
  }

  dropPartial(): void {
    this.#partial = undefined
  }

  /** Ends all disk faults and makes the disk fast. */
  heal(): void {
    this.slowMeanMs = 0
    this.#isHealed = true
    this.trap = undefined
    this.failNext = false
  }

  /** Whether a write by this process failed. */
  hasFailed(host: Host): boolean {
    return this.#failedHost === host
  }

  /** Handles a crash of the process. Each write in flight is randomly kept, lost or torn. */
  crash(): void {
    const { rng, profile } = this.#components
    this.tornEntries = 0
    for (const write of this.#writes) {
      if (rng.chance(profile.keepUnsyncedProbability)) write.apply()
      else if (rng.chance(profile.tornWriteProbability)) this.tornEntries += write.entries
    }
    this.#writes.clear()
    this.#truncatePartialSnapshot()
    this.failNext = false
    this.#failedHost = undefined
  }

  /**
   * Releases all pins and truncates the partial snapshot at a random point. A partial snapshot is
   * never synced, so any prefix of it may survive a crash.
   */
  #truncatePartialSnapshot(): void {
    const { rng } = this.#components
    this.#pins = new SnapshotPins()
    this.#deleteOldSnapshots()
    const partial = this.#partial
    if (partial === undefined || partial.chunks.length === 0) return
    const count = rng.integer(0, partial.chunks.length)
    this.#partial = { ...partial, chunks: partial.chunks.slice(0, count) }
  }

  #deleteOldSnapshots(): void {
    const surplus = this.#pins.surplus(this.snapshots)
    this.snapshots = this.snapshots.filter((each) => !surplus.includes(each))
  }

  #write(host: Host, write: Omit<Write, 'host'>): Promise<void> {
    const { observer, rng } = this.#components
    if ([...this.#writes].some(({ kind }) => kind !== 'snapshot')) {
      observer.onViolation(`${this.id} writes to its log while another write is in flight`)
    }
    if (this.#failedHost === host) observer.onViolation(`${this.id} writes after a failed write`)
    if (this.failNext) {
      this.failNext = false
      this.#failedHost = host
      return this.#fail(host, rng.chance(0.5) ? write.apply : undefined)
    }
    return this.#startWrite({ host, ...write })
  }

  /** Fails a write, which may still reach the disk. */
  async #fail(host: Host, apply?: () => void): Promise<void> {
    await this.#delay(host, apply)
    throw new RaftError('INTERNAL', 'raft log: the simulated disk failed')
  }

  async #startWrite(write: Write): Promise<void> {
    this.#writes.add(write)
    if (this.trap?.kind === write.kind) {
      const { trigger } = this.trap
      this.trap = undefined
      trigger()
    }
    await this.#delay(write.host, () => {
      this.#writes.delete(write)
      write.apply()
    })
  }

  /** Resolves after the duration of a write, or never if the host dies first. */
  #delay(host: Host, done = (): void => {}): Promise<void> {
    const { loop, rng, profile } = this.#components
    const normalMs = this.#isHealed ? profile.meanWriteMs * HEALED_FACTOR : profile.meanWriteMs
    const meanMs = Math.max(normalMs, this.slowMeanMs)
    const delayMs = Math.min(rng.exponential(meanMs), WRITE_TIME_FACTOR_MAX * meanMs)
    const { promise, resolve } = Promise.withResolvers<void>()
    loop.after(delayMs, 'disk', {
      host,
      run: () => {
        done()
        resolve()
      },
    })
    return promise
  }
}
