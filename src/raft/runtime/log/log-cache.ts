/**
 * An in-memory copy of the durable log, which the core reads synchronously. It holds exactly the
 * entries in the `LogStore` and is only updated once a write is durable, so the core never sees
 * anything that a crash could undo. Compaction bounds its size (`snapshotThreshold`,
 * `snapshotThresholdBytes`).
 */
import { assert, at } from '../../base/assert.ts'
import type {
  ConfState,
  Entry,
  HardState,
  Index,
  SnapshotMetadata,
  Term,
} from '../../core/log/entry.ts'
import type { LogView } from '../../core/ready.ts'

/** The position just before a log's first entry. */
interface Position {
  readonly index: Index
  readonly term: Term
}

/** The initial contents of the cache. */
interface CachedLog {
  readonly hardState: HardState
  /** The configuration at the state machine's position. */
  readonly conf: ConfState
  readonly base: Position
  readonly entries: readonly Entry[]
}

/** An in-memory `LogView`. */
export class LogCache implements LogView {
  readonly #initial: { readonly hard: HardState; readonly conf: ConfState }
  #base: Position
  #entries: Entry[]
  #sizeBytes: number
  /** Returns the latest snapshot that may be sent. */
  readonly #newestSnapshot: () => SnapshotMetadata | undefined

  constructor(log: CachedLog, newestSnapshot: () => SnapshotMetadata | undefined) {
    this.#initial = { hard: log.hardState, conf: log.conf }
    this.#base = log.base
    this.#entries = [...log.entries]
    this.#sizeBytes = totalDataBytes(log.entries)
    this.#newestSnapshot = newestSnapshot
  }

  initialState(): { readonly hard: HardState; readonly conf: ConfState } {
    return this.#initial
  }

  firstIndex(): Index {
    return this.#base.index + 1
  }

  lastIndex(): Index {
    return this.#base.index + this.#entries.length
  }

  /** Bytes of entry data held. */
  get sizeBytes(): number {
    return this.#sizeBytes
  }

  term(index: Index): Term | 'compacted' | 'unavailable' {
    if (index < this.#base.index) return 'compacted'
    if (index === this.#base.index) return this.#base.term
    return this.#entries[index - this.#base.index - 1]?.term ?? 'unavailable'
  }

  entries(
    low: Index,
    high: Index,
    maxBytes: number,
  ): readonly Entry[] | 'compacted' | 'unavailable' {
    if (low <= this.#base.index) return 'compacted'
    if (high > this.lastIndex() + 1) return 'unavailable'
    const start = low - this.#base.index - 1
    const limit = high - this.#base.index - 1
    let end = start
    for (let bytes = 0; end < limit; end += 1) {
      bytes += at(this.#entries, end).data.length
      if (bytes > maxBytes && end > start) break
    }
    return this.#entries.slice(start, end)
  }

  snapshot(): { readonly metadata: SnapshotMetadata } | 'unavailable' {
    const metadata = this.#newestSnapshot()
    return metadata === undefined ? 'unavailable' : { metadata }
  }

  /** Adds durable entries, replacing any cached entries from their first index onwards. */
  append(entries: readonly Entry[]): void {
    const first = entries[0]?.index
    if (first === undefined) return
    const retainedCount = first - this.#base.index - 1
    assert(
      retainedCount >= 0 && retainedCount <= this.#entries.length,
      `entry ${first} leaves a gap in the cache`,
    )
    this.#sizeBytes += totalDataBytes(entries) - totalDataBytes(this.#entries.slice(retainedCount))
    this.#entries.length = retainedCount
    for (const entry of entries) this.#entries.push(entry)
  }

  /** Drops entries up to and including `index`, after the store has compacted them. */
  compact(index: Index): void {
    if (index <= this.#base.index) return
    const term = this.term(index)
    assert(typeof term === 'number', `no entry ${index} to compact to`)
    const dropped = this.#entries.slice(0, index - this.#base.index)
    this.#sizeBytes -= totalDataBytes(dropped)
    this.#entries = this.#entries.slice(dropped.length)
    this.#base = { index, term }
  }

  /** Empties the cache so that it starts after an installed snapshot. */
  reset(base: Position): void {
    this.#base = { index: base.index, term: base.term }
    this.#entries = []
    this.#sizeBytes = 0
  }

  /** Returns the compaction index that keeps about the latest `trailingBytes` of entries. */
  indexBeforeBytes(trailingBytes: number): Index {
    let bytes = 0
    for (let position = this.#entries.length - 1; position >= 0; position -= 1) {
      bytes += at(this.#entries, position).data.length
      if (bytes > trailingBytes) return this.#base.index + position + 1
    }
    return this.#base.index
  }
}

function totalDataBytes(entries: readonly Entry[]): number {
  return entries.reduce((sum, entry) => sum + entry.data.length, 0)
}
