/**
 * The tail of the log that is not yet known to be durable: a snapshot to install, entries to write,
 * and how much of each is already being written.
 *
 *      entries[0]        offsetInProgress
 *      = offset            v
 *   ---|===================|............|
 *      being written         to be written
 *
 * Invariant: offset <= offsetInProgress <= offset + entries.length. The class returns only copies
 * of its entry list, because a storage thread may still be reading a returned list when the log
 * changes. Follows the semantics of etcd-io/raft `log_unstable.go`.
 */
import { assert, at } from '../../base/assert.ts'
import type { LogEvent } from '../core-event.ts'
import type { Entry, EntryId, Index, Snapshot, Term } from './entry.ts'

/** Entries and a snapshot that have yet to be persisted. */
export class Unstable {
  readonly #emit: (event: LogEvent) => void
  #snapshot: Snapshot | undefined
  #snapshotInProgress = false
  #entries: Entry[] = []
  /** Index of `#entries[0]`, even if the list is empty. */
  #offset: Index
  /** First index that is not being written yet. */
  #offsetInProgress: Index

  constructor(offset: Index, emit: (event: LogEvent) => void) {
    this.#emit = emit
    this.#offset = offset
    this.#offsetInProgress = offset
  }

  get offset(): Index {
    return this.#offset
  }

  get offsetInProgress(): Index {
    return this.#offsetInProgress
  }

  get length(): number {
    return this.#entries.length
  }

  get snapshot(): Snapshot | undefined {
    return this.#snapshot
  }

  /** The snapshot, unless it is being written already. */
  get nextSnapshot(): Snapshot | undefined {
    return this.#snapshotInProgress ? undefined : this.#snapshot
  }

  get hasNextEntries(): boolean {
    return this.#offsetInProgress < this.#offset + this.#entries.length
  }

  /** Returns the entries that are not being written yet. */
  nextEntries(): readonly Entry[] {
    return this.hasNextEntries ? this.#entries.slice(this.#offsetInProgress - this.#offset) : []
  }

  lastIndex(): Index | undefined {
    if (this.#entries.length > 0) return this.#offset + this.#entries.length - 1
    return this.#snapshot?.metadata.index
  }

  term(index: Index): Term | undefined {
    if (index >= this.#offset) return this.#entries[index - this.#offset]?.term
    const metadata = this.#snapshot?.metadata
    return metadata?.index === index ? metadata.term : undefined
  }

  /** Returns the entry at `index`, which must be unstable. */
  entry(index: Index): Entry {
    return at(this.#entries, index - this.#offset)
  }

  /** Returns a copy of entries [low, high), all of which must be unstable. */
  slice(low: Index, high: Index): Entry[] {
    assert(
      low >= this.#offset && high <= this.#offset + this.#entries.length && low <= high,
      `entries [${low}, ${high}) are not in the unstable log`,
    )
    return this.#entries.slice(low - this.#offset, high - this.#offset)
  }

  /** Marks all current entries and the snapshot as being written. */
  acceptInProgress(): void {
    this.#offsetInProgress = this.#offset + this.#entries.length
    this.#snapshotInProgress = this.#snapshot !== undefined
  }

  /**
   * Marks entries up to `id` as durable. Ignored if the tail has been replaced and the entry is no
   * longer the one that was written (see the bug family `stale-write-ack`).
   */
  stableTo(id: EntryId): void {
    const term = this.term(id.index)
    if (term === undefined) return this.#ignoreStable(id, 'missing', 0)
    if (id.index < this.#offset) return this.#ignoreStable(id, 'snapshot', term)
    if (term !== id.term) return this.#ignoreStable(id, 'mismatch', term)
    this.#entries = this.#entries.slice(id.index + 1 - this.#offset)
    this.#offset = id.index + 1
    this.#offsetInProgress = Math.max(this.#offsetInProgress, this.#offset)
    return undefined
  }

  stableSnapshotTo(index: Index): void {
    if (this.#snapshot?.metadata.index !== index) return
    this.#snapshot = undefined
    this.#snapshotInProgress = false
  }

  /** Resets the log to start after `snapshot`. */
  restore(snapshot: Snapshot): void {
    this.#offset = snapshot.metadata.index + 1
    this.#offsetInProgress = this.#offset
    this.#entries = []
    this.#snapshot = snapshot
    this.#snapshotInProgress = false
  }

  /** Appends `entries` (at least one), dropping existing entries from their first index on. */
  truncateAndAppend(entries: readonly Entry[]): void {
    const from = at(entries, 0).index
    if (from === this.#offset + this.#entries.length) {
      for (const entry of entries) this.#entries.push(entry)
      return
    }
    if (from <= this.#offset) {
      this.#emit({ type: 'unstableReplaced', from })
      this.#entries = [...entries]
      this.#offset = from
      this.#offsetInProgress = from
      return
    }
    this.#emit({ type: 'unstableTruncated', from })
    this.#entries = [...this.slice(this.#offset, from), ...entries]
    this.#offsetInProgress = Math.min(this.#offsetInProgress, from)
  }

  #ignoreStable(id: EntryId, reason: 'missing' | 'snapshot' | 'mismatch', entryTerm: Term): void {
    this.#emit({ type: 'stableIgnored', reason, id, entryTerm })
  }
}
