/**
 * Presents the stable log (a {@link LogView}) and the unstable tail as one sequence, and tracks how
 * much of it is committed, being applied and applied.
 *
 * Invariants: applied <= applying <= committed <= lastIndex, and entries up to `committed` never
 * change. Follows the semantics of etcd-io/raft `log.go`.
 */
import { assert, at } from '../../base/assert.ts'
import type { LogEvent } from '../core-event.ts'
import { isConfChange } from './entry.ts'
import type { Entry, EntryId, Index, Snapshot, Term } from './entry.ts'
import type { LogView } from '../ready.ts'
import { Unstable } from './unstable.ts'

/** Returns an entry's size for the byte limits. */
export type EntrySize = (entry: Pick<Entry, 'type' | 'data'>) => number

interface RaftLogOptions {
  readonly entrySize: EntrySize
  /** Maximum bytes delivered to the state machine but not yet applied. */
  readonly maxApplyingBytes: number
  /** Allows entries to be delivered before they are durable. Synchronous mode only. */
  readonly applyUnstable: boolean
  readonly emit: (event: LogEvent) => void
}

/** The reason why entries or a term cannot be read. */
type LogGap = 'compacted' | 'unavailable'

/** The sum of the entries' sizes. */
export function totalBytes(entries: readonly Entry[], size: EntrySize): number {
  return entries.reduce((sum, entry) => sum + size(entry), 0)
}

/** A combined view of the stable and unstable entries. */
export class RaftLog {
  readonly #view: LogView
  readonly #options: RaftLogOptions
  readonly unstable: Unstable
  #committed: Index
  #applying: Index
  #applied: Index
  /** Bytes delivered but not yet applied. */
  #applyingBytes = 0
  /** Whether delivery is paused until more entries are applied. */
  #applyingPaused = false

  constructor(view: LogView, options: RaftLogOptions) {
    this.#view = view
    this.#options = options
    this.unstable = new Unstable(view.lastIndex() + 1, options.emit)
    this.#committed = view.firstIndex() - 1
    this.#applying = this.#committed
    this.#applied = this.#committed
  }

  get committed(): Index {
    return this.#committed
  }

  get applied(): Index {
    return this.#applied
  }

  get firstIndex(): Index {
    const snapshot = this.unstable.snapshot
    return snapshot === undefined ? this.#view.firstIndex() : snapshot.metadata.index + 1
  }

  get lastIndex(): Index {
    return this.unstable.lastIndex() ?? this.#view.lastIndex()
  }

  /** The term and index of the last entry. */
  get last(): EntryId {
    const index = this.lastIndex
    const term = this.term(index)
    assert(typeof term === 'number', `the term of the last entry ${index} is unknown`)
    return { index, term }
  }

  term(index: Index): Term | LogGap {
    const unstable = this.unstable.term(index)
    if (unstable !== undefined) return unstable
    if (index + 1 < this.firstIndex) return 'compacted'
    if (index > this.lastIndex) return 'unavailable'
    return this.#view.term(index)
  }

  /** Returns the term of an entry, or 0 if it is not in the log. */
  termOrZero(index: Index): Term {
    const term = this.term(index)
    return typeof term === 'number' ? term : 0
  }

  matches(id: EntryId): boolean {
    return this.term(id.index) === id.term
  }

  /** Reports whether a log ending at `other` is at least as up to date as this one (§5.4.1). */
  isUpToDate(other: EntryId): boolean {
    const last = this.last
    return other.term > last.term || (other.term === last.term && other.index >= last.index)
  }

  /** Returns as many entries from `low` as fit in `maxBytes`, but at least one if any exist. */
  entries(low: Index, maxBytes: number): readonly Entry[] | LogGap {
    const high = this.lastIndex + 1
    return low >= high ? [] : this.slice(low, high, maxBytes)
  }

  /** Returns as many entries in [low, high) as fit in `maxBytes`, but at least one. */
  slice(low: Index, high: Index, maxBytes: number): readonly Entry[] | LogGap {
    assert(low < high && high <= this.lastIndex + 1, `entries [${low}, ${high}) are out of range`)
    if (low < this.firstIndex) return 'compacted'
    const { entrySize } = this.#options
    const offset = this.unstable.offset
    if (low >= offset) return this.#unstablePrefix(low, high, maxBytes)
    const stableEnd = Math.min(high, offset)
    const stable = this.#view.entries(low, stableEnd, maxBytes)
    if (typeof stable === 'string' || high <= offset || stable.length < stableEnd - low)
      return stable
    const remainingBytes = maxBytes - totalBytes(stable, entrySize)
    if (remainingBytes < entrySize(this.unstable.entry(offset))) return stable
    return [...stable, ...this.#unstablePrefix(offset, high, remainingBytes)]
  }

  /** Returns the latest snapshot. */
  snapshot(): Snapshot | 'unavailable' {
    return this.unstable.snapshot ?? this.#view.snapshot()
  }

  /**
   * On a follower, appends `entries` after `previous` and commits up to `commit`. Returns the last
   * matching index, or `undefined` if `previous` is not in the log.
   */
  maybeAppend(previous: EntryId, entries: readonly Entry[], commit: Index): Index | undefined {
    if (!this.matches(previous)) return undefined
    const last = previous.index + entries.length
    const conflict = this.#findConflict(entries)
    if (conflict !== undefined) {
      assert(conflict > this.#committed, `entry ${conflict} conflicts with a committed entry`)
      this.append(entries.slice(conflict - previous.index - 1))
    }
    this.commitTo(Math.min(commit, last))
    return last
  }

  append(entries: readonly Entry[]): void {
    if (entries.length === 0) return
    assert(at(entries, 0).index > this.#committed, 'an append would replace committed entries')
    this.unstable.truncateAndAppend(entries)
  }

  /**
   * Returns the highest index up to `index` whose term is at most `term`. A log with `term` at
   * `index` cannot match this one beyond that point. The returned term is 0 if it is unknown.
   */
  findConflictByTerm(index: Index, term: Term): EntryId {
    for (let candidate = index; candidate > 0; candidate -= 1) {
      const localTerm = this.term(candidate)
      if (typeof localTerm !== 'number') return { index: candidate, term: 0 }
      if (localTerm <= term) return { index: candidate, term: localTerm }
    }
    return { index: 0, term: 0 }
  }

  commitTo(index: Index): void {
    if (index <= this.#committed) return
    assert(
      index <= this.lastIndex,
      `commit index ${index} is beyond the last entry ${this.lastIndex}: the log was lost or damaged`,
    )
    this.#committed = index
  }

  /**
   * On a leader, commits up to `id` if that advances the commit index and the entry's term matches
   * (Raft §5.4.2). Returns whether it did.
   */
  maybeCommit(id: EntryId): boolean {
    if (id.term === 0 || id.index <= this.#committed || !this.matches(id)) return false
    this.commitTo(id.index)
    return true
  }

  /** Resets the log to start after `snapshot`, and commits the snapshot's index. */
  restore(snapshot: Snapshot): void {
    const { index, term } = snapshot.metadata
    this.#options.emit({
      type: 'logRestoring',
      snapshot: { index, term },
      committed: this.#committed,
      applied: this.#applied,
      applying: this.#applying,
      offset: this.unstable.offset,
      offsetInProgress: this.unstable.offsetInProgress,
      unstableLength: this.unstable.length,
    })
    this.#committed = index
    this.unstable.restore(snapshot)
  }

  get hasNextCommitted(): boolean {
    if (this.#applyingPaused || this.unstable.snapshot !== undefined) return false
    return this.#applying < this.#maxAppliable
  }

  /** Returns the next committed entries to apply. */
  nextCommitted(): readonly Entry[] {
    if (!this.hasNextCommitted) return []
    const remainingBytes = this.#options.maxApplyingBytes - this.#applyingBytes
    const entries = this.slice(this.#applying + 1, this.#maxAppliable + 1, remainingBytes)
    assert(typeof entries !== 'string', `entry ${this.#applying + 1} is committed but not readable`)
    return entries
  }

  /** Records that entries up to `index`, totalling `bytes`, were delivered for applying. */
  acceptApplying(index: Index, bytes: number): void {
    assert(index <= this.#committed, `entry ${index} was delivered before it was committed`)
    this.#applying = index
    this.#applyingBytes += bytes
    this.#applyingPaused =
      this.#applyingBytes >= this.#options.maxApplyingBytes || index < this.#maxAppliable
  }

  /** Records that entries up to `index`, totalling `bytes`, have been applied. */
  appliedTo(index: Index, bytes: number): void {
    assert(
      index <= this.#committed && index >= this.#applied,
      `applied ${index} is outside [${this.#applied}, ${this.#committed}]`,
    )
    this.#applied = index
    this.#applying = Math.max(this.#applying, index)
    this.#applyingBytes = Math.max(0, this.#applyingBytes - bytes)
    this.#applyingPaused = this.#applyingBytes >= this.#options.maxApplyingBytes
  }

  /** Reports whether (after, to] contains a configuration change. The range must be readable. */
  containsConfChange(after: Index, to: Index): boolean {
    let low = after + 1
    while (low <= to) {
      const page = this.slice(low, to + 1, SCAN_PAGE_BYTES)
      assert(typeof page !== 'string', `unapplied entry ${low} is not readable`)
      if (page.some(({ type }) => isConfChange(type))) return true
      low += page.length
    }
    return false
  }

  get #maxAppliable(): Index {
    return this.#options.applyUnstable
      ? this.#committed
      : Math.min(this.#committed, this.unstable.offset - 1)
  }

  /** Returns as many unstable entries in [low, high) as fit in `maxBytes`, but at least one. */
  #unstablePrefix(low: Index, high: Index, maxBytes: number): readonly Entry[] {
    const { entrySize } = this.#options
    let bytes = entrySize(this.unstable.entry(low))
    let end = low + 1
    for (; end < high; end += 1) {
      bytes += entrySize(this.unstable.entry(end))
      if (bytes > maxBytes) break
    }
    return this.unstable.slice(low, end)
  }

  #findConflict(entries: readonly Entry[]): Index | undefined {
    for (const { index, term } of entries) {
      if (this.matches({ index, term })) continue
      if (index <= this.lastIndex) {
        this.#options.emit({
          type: 'conflictFound',
          index,
          existingTerm: this.termOrZero(index),
          conflictingTerm: term,
        })
      }
      return index
    }
    return undefined
  }
}

/** Bytes read at a time when scanning entries, to bound memory use. */
const SCAN_PAGE_BYTES = 1 << 20
