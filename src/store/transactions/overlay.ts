/** Uncommitted writes on top of a store, for a transaction in progress or for a plan. */
import type { StoredObject } from '../table-definition.ts'
import type { TableName, Tables } from '../tables.ts'
import type { StoreView } from '../view.ts'

/** An object that has been created, updated or removed. */
export interface Write<T> {
  /** The object in the store, or undefined if it has none. */
  readonly stored: T | undefined
  /** The latest version, or undefined if the object has been removed. */
  object: T | undefined
  /** Estimated size of the action. Only plans set it, and it is 0 until then. */
  bytes: number
}

const NO_WRITES: ReadonlyMap<string, never> = new Map<string, never>()

export class Overlay {
  readonly #store: Pick<StoreView, 'get'>
  readonly #tables = new Map<TableName, Map<string, Write<StoredObject>>>()

  constructor(store: Pick<StoreView, 'get'>) {
    this.#store = store
  }

  get<T extends TableName>(table: T, id: string): Tables[T] | undefined {
    const write = this.of(table).get(id)
    return write === undefined ? this.#store.get(table, id) : write.object
  }

  /** Returns the writes to `table` by ID, in write order. */
  of<T extends TableName>(table: T): ReadonlyMap<string, Write<Tables[T]>> {
    // Each map only ever holds objects of its own table.
    return (this.#tables.get(table) ?? NO_WRITES) as ReadonlyMap<string, Write<Tables[T]>>
  }

  /** Returns those of `tables` that have been written to, in the given order. */
  written(tables: readonly TableName[]): TableName[] {
    return tables.filter((table) => this.#tables.has(table))
  }

  /** Returns the object's write for the caller to modify. A new one holds the stored object. */
  open<T extends TableName>(table: T, id: string): Write<Tables[T]> {
    let writes = this.#tables.get(table)
    if (writes === undefined) this.#tables.set(table, (writes = new Map()))
    let write = writes.get(id)
    if (write === undefined) {
      const stored = this.#store.get(table, id)
      writes.set(id, (write = { stored, object: stored, bytes: 0 }))
    }
    return write as Write<Tables[T]>
  }
}
