/** Uncommitted writes on top of a store, for a transaction in progress or for a plan. */
import type { StoredObject } from '../table-definition.ts'
import type { TableName, Tables } from '../tables.ts'

/** Written objects by table and ID. */
export class Overlay {
  readonly #tables = new Map<TableName, Map<string, StoredObject | undefined>>()

  /** Returns the writes to `table`, in write order. An undefined value is a removal. */
  of<T extends TableName>(table: T): Map<string, Tables[T] | undefined> {
    const existing = this.#tables.get(table)
    const written = existing ?? new Map<string, StoredObject | undefined>()
    if (existing === undefined) this.#tables.set(table, written)
    // Each map only ever holds objects of its own table.
    return written as Map<string, Tables[T] | undefined>
  }
}
