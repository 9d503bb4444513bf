/**
 * Objects written over a store and not yet in it: those of a transaction under way, or of a plan.
 */
import type { StoredObject } from '../table-definition.ts'
import type { TableName, Tables } from '../tables.ts'

/** Written objects by table and id. */
export class Overlay {
  readonly #tables = new Map<TableName, Map<string, StoredObject | undefined>>()

  /** What is written of `table`, in order of writing; undefined stands for a removed object. */
  of<T extends TableName>(table: T): Map<string, Tables[T] | undefined> {
    const known = this.#tables.get(table)
    const written = known ?? new Map<string, StoredObject | undefined>()
    if (known === undefined) this.#tables.set(table, written)
    // Only objects of its own table come into a map.
    return written as Map<string, Tables[T] | undefined>
  }
}
