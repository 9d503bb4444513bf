/**
 * This node's replica of the swarm's objects. It only changes through `applyTransaction`, in Raft
 * log order. A transaction is atomic and has the same effect on every replica. Objects are frozen,
 * so a reference to an object always remains a consistent value. The equivalent in SwarmKit is
 * `manager/state/store/memory.go`.
 */
import { setImmediate } from 'node:timers/promises'
import { defined } from '../base/assert.ts'
import { BoundedMap } from '../base/bounded-map.ts'
import { isSwarmError, type SwarmError } from '../base/errors.ts'
import { Listeners } from '../base/listeners.ts'
import { waitUntil } from '../base/wait-until.ts'
import { performAction } from './transactions/actions.ts'
import type { AuditEvent } from './audit/audit-event.ts'
import { recordAuditEvent } from './audit/audit.ts'
import { formatOf } from './format.ts'
import { OBJECTS_PER_SLICE, byId } from './id-order.ts'
import { Staging, type EntryStamp } from './transactions/staging.ts'
import { Table } from './table.ts'
import { TABLES, definitionOf, tableNames } from './tables.ts'
import type { AnyObject, Indexes, TableDefinitions, TableName, Tables } from './tables.ts'
import {
  REQUEST_HISTORY_MAX,
  type Transaction,
  type TransactionResult,
} from './transactions/transaction.ts'
import type { Change, Commit, StoreView } from './view.ts'

/** A point-in-time copy of the store's contents: everything that a snapshot holds. */
export interface StoreImage {
  readonly index: number
  /** The objects of each table, unsorted. The tables are in the store's order. */
  readonly tables: ReadonlyMap<TableName, readonly AnyObject[]>
  /** The IDs and results of recent requests, oldest first. */
  readonly requests: readonly (readonly [string, TransactionResult])[]
  /** The audit events, oldest first. */
  readonly audit: readonly AuditEvent[]
}

/**
 * A position in the store's history, given by an applied transaction. Request IDs are unique, so a
 * mark identifies the whole history up to that transaction.
 */
export interface HistoryMark {
  readonly requestId: string
  readonly index: number
}

/** The replicated store. */
export class Store implements StoreView {
  #index = 0
  readonly tables: TableDefinitions
  #tables: ReadonlyMap<TableName, Table<AnyObject>>
  /** Results by request ID, oldest first. Holds at most REQUEST_HISTORY_MAX. */
  #requests = new BoundedMap<string, TransactionResult>(REQUEST_HISTORY_MAX)
  /** The audit events, oldest first. `recordAuditEvent` limits their number. */
  #audit: AuditEvent[] = []
  readonly #commits = new Listeners<[Commit]>()
  /** Notified whenever the index rises, even if nothing else changes. */
  readonly #advances = new Listeners()

  constructor(tables: TableDefinitions = TABLES) {
    this.tables = tables
    this.#tables = emptyTables(tables)
  }

  get index(): number {
    return this.#index
  }

  get<T extends TableName>(table: T, id: string): Tables[T] | undefined {
    return this.#table(table).get(id)
  }

  list<T extends TableName>(table: T): Tables[T][] {
    return [...this.#table(table).all()]
  }

  find<T extends TableName, I extends keyof Indexes[T] & string>(
    table: T,
    index: I,
    key: string,
  ): Tables[T][] {
    return this.#table(table).find(index, key)
  }

  findByIdPrefix<T extends TableName>(table: T, prefix: string): Tables[T][] {
    return this.#table(table)
      .unsorted()
      .filter((object) => object.id.startsWith(prefix))
      .toSorted(byId)
  }

  cluster(): Tables['cluster'] | undefined {
    return this.#table('cluster').all()[0]
  }

  audit(): readonly AuditEvent[] {
    return [...this.#audit]
  }

  onCommit(listener: (commit: Commit) => void): () => void {
    // Wrap the listener so that registering one function twice gives two subscriptions.
    return this.#commits.subscribe((commit) => listener(commit))
  }

  async waitForIndex(
    index: number,
    { signal }: { readonly signal?: AbortSignal } = {},
  ): Promise<void> {
    await waitUntil(() => index <= this.#index, { sources: [this.#advances.subscribe], signal })
  }

  /**
   * Applies the transaction in entry `index`, by the rules of the entry's `format`. A repeated
   * request ID returns its original result.
   */
  applyTransaction(
    transaction: Transaction,
    index: number,
    format: number = formatOf(this),
  ): TransactionResult {
    const recorded = this.#requests.get(transaction.requestId)
    if (recorded !== undefined) {
      this.#advance(index)
      return recorded
    }
    const { result, changes } = this.#stage(transaction, { index, at: transaction.at, format })
    this.#requests.set(transaction.requestId, result)
    for (const change of changes) this.#commit(change)
    recordAuditEvent(this.#audit, { ...transaction, index, format, changes }, this)
    this.#advance(index)
    if (changes.length > 0) this.#commits.notify({ type: 'changes', index, changes })
    return result
  }

  /** Advances past entry `index` without changing anything. */
  skip(index: number): void {
    this.#advance(index)
  }

  /** The mark of the last applied transaction, or undefined if there has been none. */
  get historyMark(): HistoryMark | undefined {
    const last = [...this.#requests].at(-1)
    return last && { requestId: last[0], index: last[1].index }
  }

  /**
   * Whether this replica's history includes the mark. Also true if the mark is too old to check.
   */
  continues({ requestId, index }: HistoryMark): boolean {
    const recorded = this.#requests.get(requestId)
    if (recorded !== undefined) return recorded.index === index
    const [oldest] = this.#requests.values()
    const isHistoryTruncated = this.#requests.size >= REQUEST_HISTORY_MAX
    return isHistoryTruncated && oldest !== undefined && oldest.index > index
  }

  /** Captures the current state. The returned lists never change. */
  image(): StoreImage {
    return {
      index: this.#index,
      tables: new Map([...this.#tables].map(([name, table]) => [name, table.unsorted()])),
      requests: [...this.#requests],
      audit: this.audit(),
    }
  }

  /** Replaces the whole state with `image`. */
  load(image: StoreImage): void {
    const tables = emptyTables(this.tables)
    for (const [name, table] of tables) {
      for (const object of image.tables.get(name) ?? []) table.put(object)
    }
    this.#replace(tables, image)
  }

  /**
   * Like {@link load}, but lets the event loop run while a large image is indexed. Readers see the
   * old state until then, and no transaction may be applied.
   */
  async loadGradually(image: StoreImage): Promise<void> {
    const tables = emptyTables(this.tables)
    let count = 0
    for (const [name, table] of tables) {
      for (const object of image.tables.get(name) ?? []) {
        table.put(object)
        count += 1
        if (count % OBJECTS_PER_SLICE === 0) await setImmediate()
      }
    }
    this.#replace(tables, image)
  }

  #replace(tables: ReadonlyMap<TableName, Table<AnyObject>>, image: StoreImage): void {
    this.#tables = tables
    this.#requests = new BoundedMap(REQUEST_HISTORY_MAX, image.requests)
    this.#audit = [...image.audit]
    this.#index = image.index
    this.#advances.notify()
    this.#commits.notify({ type: 'restored', index: image.index })
  }

  #table<T extends TableName>(name: T): Table<Tables[T]> {
    return defined(this.#tables.get(name), 'table') as unknown as Table<Tables[T]>
  }

  #stage(
    transaction: Transaction,
    stamp: EntryStamp,
  ): { readonly result: TransactionResult; readonly changes: readonly Change[] } {
    const source = {
      tables: this.tables,
      get: <T extends TableName>(table: T, id: string) => this.get(table, id),
      list: <T extends TableName>(table: T) => this.#table(table).all(),
      find: <T extends TableName>(table: T, by: string, key: string) =>
        this.#table(table).find(by, key),
    }
    const staging = new Staging(source, stamp)
    try {
      for (const action of transaction.actions) performAction(staging, action)
      return { result: Object.freeze({ ok: true, index: stamp.index }), changes: staging.finish() }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      return { result: rejectedResult(stamp.index, error), changes: [] }
    }
  }

  #commit({ table, id, after }: Change): void {
    if (after === undefined) this.#table(table).remove(id)
    else this.#table<TableName>(table).put(after)
  }

  #advance(index: number): void {
    if (index <= this.#index) return
    this.#index = index
    this.#advances.notify()
  }
}

function emptyTables(tables: TableDefinitions): ReadonlyMap<TableName, Table<AnyObject>> {
  return new Map(tableNames(tables).map((name) => [name, new Table(definitionOf(tables, name))]))
}

/** Builds the result of a rejected transaction. */
export function rejectedResult(index: number, error: SwarmError): TransactionResult {
  return Object.freeze({ ok: false, index, code: error.code, message: error.message })
}
