/**
 * A durable log on `level` (LevelDB through classic-level). Invariants:
 * - A write (entries, truncation, hard state, last index) is a single atomic batch. Every batch is
 *   synced, because mixing synced and unsynced writes loses data when LevelDB switches logs
 *   (leveldb 193).
 * - One value holds all entries of an append, which is a third faster than one value per entry.
 * - The state record holds the last index, so a missing tail is detected. `WriteMark` detects when
 *   LevelDB has lost entire acknowledged writes.
 * - After a failed write, the store rejects every call rather than guess (`failed-write`).
 *
 * See `log-records.ts` for the record format.
 */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { Level } from 'level'
import { assert, at, defined } from '../base/assert.ts'
import { RaftError, errorText } from '../base/errors.ts'
import { silentLogger, type Logger } from '../base/log.ts'
import type { Entry, HardState, Index } from '../core/log/entry.ts'
import { claimDirectory } from './directory-lock.ts'
import { EMPTY_BASE, EMPTY_HARD_STATE } from './empty-log.ts'
import { readLogRecords, type BatchSpan } from './level-log-recovery.ts'
import * as records from './log-records.ts'
import type { AppendBatch, LogContents, LogStore } from './interfaces.ts'
import { asStorageError } from '../base/storage-error.ts'
import { WriteMark } from './write-mark.ts'

/**
 * Size of LevelDB's memtable, of which there may be two in memory at once. It is kept small for
 * devices with little memory.
 */
const WRITE_BUFFER_BYTES = 4 * 1024 * 1024
/** The log is read only once, at start-up, so a block cache does not help. */
const CACHE_BYTES = 512 * 1024

type Database = Level<Uint8Array, Uint8Array>
/** Sorts after every other key. */
const LAST_KEY = Uint8Array.of(0xff)

type Operation =
  | { readonly type: 'put'; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly key: Uint8Array }

/** A LevelDB method that is missing from the browser-compatible interface of `level`. */
interface Compactable {
  compactRange(start: Uint8Array, end: Uint8Array): Promise<void>
}

/** Options for `LevelLogStore`. */
interface LevelLogStoreOptions {
  /** A directory used only by this log. It is created if it is missing. */
  readonly location: string
  readonly log?: Logger
}

/** A `LogStore` backed by LevelDB. */
export class LevelLogStore implements LogStore {
  readonly #location: string
  readonly #log: Logger
  readonly #writeMark: WriteMark
  #database: Database | undefined
  #unclaim: (() => void) | undefined
  /** Index ranges of the batches on disk, ascending and contiguous. */
  #spans: BatchSpan[] = []
  #base: LogContents['base'] = EMPTY_BASE
  #hardState: HardState = EMPTY_HARD_STATE
  #lastIndex: Index = 0
  #sequence = 0
  /** Set when a write fails. Every later call is rejected with this error. */
  #failure: RaftError | undefined

  constructor({ location, log = silentLogger }: LevelLogStoreOptions) {
    this.#location = location
    this.#log = log
    this.#writeMark = new WriteMark(join(location, 'acknowledged'))
  }

  async open(): Promise<LogContents> {
    assert(this.#database === undefined, 'the log is already open')
    await mkdir(this.#location, { recursive: true })
    this.#unclaim = claimDirectory(this.#location, 'raft log')
    const database = newDatabase(join(this.#location, 'level'))
    try {
      await database.open()
      this.#database = database
      const acknowledged = await this.#writeMark.open()
      return await this.#recover(database, acknowledged)
    } catch (error) {
      await this.close()
      throw asStorageError('raft log', error)
    }
  }

  async #recover(database: Database, acknowledged: number): Promise<LogContents> {
    const recovered = await readLogRecords(database)
    if (recovered.sequence < acknowledged) {
      throw records.corrupt(
        `write ${acknowledged} was acknowledged, but the newest one found is ${recovered.sequence}`,
      )
    }
    this.#spans = [...recovered.spans]
    this.#base = recovered.base
    this.#hardState = recovered.hardState
    this.#lastIndex = recovered.lastIndex
    this.#sequence = recovered.sequence
    this.#failure = undefined
    const { hardState, base, lastIndex, tornEntries } = recovered
    if (recovered.tornKeys.length > 0) {
      this.#log.warn({ tornEntries, lastIndex }, 'truncated torn raft log')
      await this.#write(recovered.tornKeys.map((key) => ({ type: 'del', key })))
    }
    return { hardState, base, lastIndex, tornEntries }
  }

  async read(low: Index, high: Index): Promise<readonly Entry[]> {
    const database = this.#requireOpen()
    if (low >= high) return []
    assert(low > this.#base.index && high <= this.#lastIndex + 1, `invalid range [${low}, ${high})`)
    const spans = this.#spans.filter((span) => span.last >= low && span.first < high)
    const values = await database.getMany(spans.map((span) => records.batchKey(span.first)))
    const entries = values.flatMap((value, position) => {
      const batch = decodeIfPresent(value)
      if (batch !== undefined) return batch
      throw records.corrupt(`the batch at ${at(spans, position).first} is damaged`)
    })
    const first = defined(entries[0], 'first entry').index
    return entries.slice(low - first, high - first)
  }

  async append(batch: AppendBatch): Promise<void> {
    const hardState = batch.hardState ?? this.#hardState
    const first = batch.entries[0]?.index
    if (first === undefined) {
      await this.#commit([], { hardState, lastIndex: this.#lastIndex })
      return
    }
    assert(first > this.#base.index && first <= this.#lastIndex + 1, `entry ${first} leaves a gap`)
    assertContiguous(batch.entries)
    const operations: Operation[] = []
    const spans =
      first > this.#lastIndex ? this.#spans : await this.#truncateFrom(first, operations)
    const lastIndex = first + batch.entries.length - 1
    operations.push(put(records.batchKey(first), records.encodeBatch(batch.entries)))
    await this.#commit(operations, { hardState, lastIndex })
    spans.push({ first, last: lastIndex })
    this.#spans = spans
  }

  /**
   * Adds the operations that remove the entries at index `first` or later to `operations`, and
   * returns the remaining spans.
   */
  async #truncateFrom(first: Index, operations: Operation[]): Promise<BatchSpan[]> {
    const retained = this.#spans.filter((span) => span.last < first)
    for (const span of this.#spans.slice(retained.length)) {
      if (span.first < first) {
        const prefix = await this.#readBefore(span, first)
        operations.push(put(records.batchKey(span.first), records.encodeBatch(prefix)))
        retained.push({ first: span.first, last: first - 1 })
      } else if (span.first !== first) {
        operations.push({ type: 'del', key: records.batchKey(span.first) })
      }
    }
    return retained
  }

  async #readBefore(span: BatchSpan, end: Index): Promise<readonly Entry[]> {
    const value = await this.#requireOpen().get(records.batchKey(span.first))
    const batch = decodeIfPresent(value)
    if (batch === undefined) throw records.corrupt(`the batch at ${span.first} is damaged`)
    return batch.slice(0, end - span.first)
  }

  async compact(base: LogContents['base']): Promise<void> {
    assert(
      base.index <= this.#lastIndex,
      'compaction must not go beyond the end of the log; use reset',
    )
    if (base.index <= this.#base.index) return
    const retained = this.#spans.filter((span) => span.last > base.index)
    const dropped = this.#spans.slice(0, this.#spans.length - retained.length)
    const operations = dropped.map(deleteBatchOperation)
    operations.push(put(records.BASE_KEY, records.encodeBase(base)))
    await this.#commit(operations, { hardState: this.#hardState, lastIndex: this.#lastIndex })
    this.#spans = retained
    this.#base = base
  }

  async reset(base: LogContents['base'], hardState: HardState): Promise<void> {
    const operations = this.#spans.map(deleteBatchOperation)
    operations.push(put(records.BASE_KEY, records.encodeBase(base)))
    await this.#commit(operations, { hardState, lastIndex: base.index })
    this.#spans = []
    this.#base = base
  }

  /** Forces a compaction, because LevelDB keeps deleted data on disk until it merges its files. */
  async purge(): Promise<void> {
    await this.#mergeFrom(new Uint8Array())
  }

  /** Waits for the merge that LevelDB may be running in the background. */
  protected async settle(): Promise<void> {
    await this.#mergeFrom(LAST_KEY)
  }

  async #mergeFrom(firstKey: Uint8Array): Promise<void> {
    const database = this.#requireOpen() as Database & Compactable
    try {
      await database.compactRange(firstKey, LAST_KEY)
    } catch (error) {
      throw asStorageError('raft log', error)
    }
  }

  async close(): Promise<void> {
    const database = this.#database
    this.#database = undefined
    try {
      await this.#writeMark.close()
    } finally {
      await database?.close()
      this.#unclaim?.()
      this.#unclaim = undefined
    }
  }

  /** Writes `operations` and a new state record, then updates the in-memory state. */
  async #commit(
    operations: readonly Operation[],
    { hardState, lastIndex }: { readonly hardState: HardState; readonly lastIndex: Index },
  ): Promise<void> {
    const sequence = this.#sequence + 1
    await this.#write([
      ...operations,
      put(records.STATE_KEY, records.encodeState({ hardState, lastIndex, sequence })),
    ])
    this.#sequence = sequence
    this.#hardState = hardState
    this.#lastIndex = lastIndex
    this.#writeMark.record(sequence)
  }

  async #write(operations: Operation[]): Promise<void> {
    const database = this.#requireOpen()
    try {
      if (this.#writeMark.failure !== undefined) throw this.#writeMark.failure
      await database.batch(operations, { sync: true })
    } catch (error) {
      this.#failure = asStorageError('raft log', error)
      this.#log.error({ err: errorText(error) }, 'write to the raft log failed')
      throw this.#failure
    }
  }

  #requireOpen(): Database {
    if (this.#failure !== undefined) throw this.#failure
    if (this.#database === undefined) {
      throw new RaftError('SHUTTING_DOWN', 'the raft log is not open')
    }
    return this.#database
  }
}

function newDatabase(location: string): Database {
  return new Level<Uint8Array, Uint8Array>(location, {
    keyEncoding: 'view',
    valueEncoding: 'view',
    compression: false,
    writeBufferSize: WRITE_BUFFER_BYTES,
    cacheSize: CACHE_BYTES,
  })
}

function decodeIfPresent(value: Uint8Array | undefined): readonly Entry[] | undefined {
  return value === undefined ? undefined : records.decodeBatch(value)
}

function put(key: Uint8Array, value: Uint8Array): Operation {
  return { type: 'put', key, value }
}

function deleteBatchOperation(span: BatchSpan): Operation {
  return { type: 'del', key: records.batchKey(span.first) }
}

function assertContiguous(entries: readonly Entry[]): void {
  const first = at(entries, 0).index
  const contiguous = entries.every((entry, position) => entry.index === first + position)
  assert(contiguous, 'the entries of one append must be contiguous')
}
