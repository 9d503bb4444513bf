/**
 * A transaction in progress. The transaction reads its own writes, but they are invisible to other
 * readers until `Store` commits them all. As soon as an action breaks a rule, a SwarmError is
 * thrown and the store is left unchanged.
 */
import { SwarmError } from '../../base/errors.ts'
import { Overlay, type Write } from './overlay.ts'
import type { Meta } from '../table-definition.ts'
import { definitionOf, tableNames } from '../tables.ts'
import type { TableDefinitions, TableName, Tables } from '../tables.ts'
import type { Draft } from './transaction.ts'
import type { Change } from '../view.ts'

/** The committed state that a transaction reads from. */
interface StagingSource {
  readonly tables: TableDefinitions
  get<T extends TableName>(table: T, id: string): Tables[T] | undefined
  list<T extends TableName>(table: T): readonly Tables[T][]
  /** Returns all objects whose key in the index `by` equals `key`. */
  find<T extends TableName>(table: T, by: string, key: string): readonly Tables[T][]
}

/** The log entry that contains a transaction. */
export interface EntryStamp {
  readonly index: number
  /** RFC 3339 time from the proposer's wall clock. */
  readonly at: string
  /** The format whose rules apply to the entry. */
  readonly format: number
}

/** The writes of one transaction. */
export class Staging {
  readonly #source: StagingSource
  readonly stamp: EntryStamp
  readonly #staged: Overlay
  /** Shared by all the objects that the transaction creates. */
  readonly #createdMeta: Meta

  constructor(source: StagingSource, stamp: EntryStamp) {
    this.#source = source
    this.#staged = new Overlay(source)
    this.stamp = stamp
    const { index, at } = stamp
    this.#createdMeta = Object.freeze({
      version: index,
      createdVersion: index,
      createdAt: at,
      updatedAt: at,
    })
  }

  get<T extends TableName>(table: T, id: string): Tables[T] | undefined {
    return this.#staged.get(table, id)
  }

  /** @throws ALREADY_EXISTS, FAILED_PRECONDITION */
  create<T extends TableName>(table: T, draft: Draft<Tables[T]>): void {
    const write = this.#staged.open(table, draft.id)
    if (write.object !== undefined) {
      throw new SwarmError('ALREADY_EXISTS', `${table} ${draft.id}: the object exists`)
    }
    this.#put(table, draft, this.#createdMeta, write)
  }

  /** @throws NOT_FOUND, OUT_OF_SEQUENCE, FAILED_PRECONDITION */
  update<T extends TableName>(table: T, draft: Draft<Tables[T]>, version: number): void {
    const before = this.expect(table, draft.id, version)
    this.write(table, draft, before.meta)
  }

  /** Writes `draft` over the object that `meta` came from, without a version check. */
  write<T extends TableName>(table: T, draft: Draft<Tables[T]>, meta: Meta): void {
    const { index, at } = this.stamp
    const updated = Object.freeze({ ...meta, version: index, updatedAt: at })
    this.#put(table, draft, updated, this.#staged.open(table, draft.id))
  }

  /**
   * Stores an object without updating the fields that its table derives, for a change that does not
   * count as a new spec, such as sealing it.
   */
  rewrite<T extends TableName>(table: T, object: Tables[T]): void {
    const meta = Object.freeze({ ...object.meta, version: this.stamp.index })
    const written = Object.freeze({ ...object, meta }) as unknown as Tables[T]
    this.#staged.open(table, object.id).object = written
  }

  /** Returns the committed objects whose key in the index `by` is `key`, ignoring staged writes. */
  stored<T extends TableName>(table: T, by: string, key: string): readonly Tables[T][] {
    return this.#source.find(table, by, key)
  }

  /** Returns all committed objects, ignoring staged writes. */
  allStored<T extends TableName>(table: T): readonly Tables[T][] {
    return this.#source.list(table)
  }

  /** Returns the number of objects in `table`, including staged writes. */
  count(table: TableName): number {
    let count = this.#source.list(table).length
    for (const { stored, object } of this.#staged.of(table).values()) {
      count += Number(object !== undefined) - Number(stored !== undefined)
    }
    return count
  }

  /** @throws NOT_FOUND, OUT_OF_SEQUENCE */
  remove(table: TableName, id: string, version: number | undefined): void {
    this.expect(table, id, version)
    this.#staged.open(table, id).object = undefined
  }

  /** Returns the object, which must exist and must have `version` if one is given. */
  expect<T extends TableName>(table: T, id: string, version?: number): Tables[T] {
    const object = this.get(table, id)
    if (object === undefined) throw new SwarmError('NOT_FOUND', `${table} ${id}: not found`)
    if (version !== undefined && object.meta.version !== version) {
      throw new SwarmError('OUT_OF_SEQUENCE', `${table} ${id}: update out of sequence`)
    }
    return object
  }

  /**
   * Runs the final checks and returns the changes, by table and then in write order.
   * @throws ALREADY_EXISTS for a duplicate key; FAILED_PRECONDITION if no manager would remain
   */
  finish(): Change[] {
    const names = this.#staged.written(tableNames(this.#source.tables))
    for (const table of names) this.#check(table)
    const changes: Change[] = []
    for (const table of names) this.#addChanges(table, changes)
    return changes
  }

  #put<T extends TableName>(
    table: T,
    draft: Draft<Tables[T]>,
    meta: Meta,
    write: Write<Tables[T]>,
  ): void {
    // This is the only place where a draft is converted to a stored object.
    const object = Object.assign({}, draft, { meta }) as unknown as Tables[T]
    const { complete } = definitionOf(this.#source.tables, table)
    const completed = complete?.(object, write.object, this.stamp.format) ?? object
    write.object = Object.freeze(completed) as unknown as Tables[T]
  }

  #addChanges(table: TableName, changes: Change[]): void {
    this.#staged.of(table).forEach(({ stored: before, object: after }, id) => {
      if (before === undefined && after === undefined) return
      changes.push(Object.freeze(buildChange(table, id, before, after)) as Change)
    })
  }

  #check<T extends TableName>(table: T): void {
    const source = this.#source
    const writes = this.#staged.of(table)
    const { check, unique } = definitionOf(source.tables, table)
    if (check === undefined && unique === undefined) return
    const written = new Map([...writes].map(([id, { object }]) => [id, object]))
    check?.({
      written,
      stored: (id) => source.get(table, id),
      allStored: () => source.list(table),
    })
    this.#checkUnique(table, written)
  }

  #checkUnique<T extends TableName>(
    table: T,
    staged: ReadonlyMap<string, Tables[T] | undefined>,
  ): void {
    const { unique, indexes } = definitionOf(this.#source.tables, table)
    const keyOf = unique && indexes[unique.index]
    if (unique === undefined || keyOf === undefined) return
    const holders = new Map<string, string>()
    for (const [id, object] of staged) {
      if (object === undefined) continue
      const key = String(keyOf(object))
      const stored = this.#source.find(table, unique.index, key)[0]?.id
      const holder = holders.get(key) ?? (stored !== undefined && staged.has(stored) ? id : stored)
      if (holder !== undefined && holder !== id) {
        throw new SwarmError('ALREADY_EXISTS', unique.conflictMessage(object))
      }
      holders.set(key, id)
    }
  }
}

function buildChange(table: TableName, id: string, before: unknown, after: unknown): object {
  if (before === undefined) return { table, id, after }
  return after === undefined ? { table, id, before } : { table, id, before, after }
}
