/**
 * The definition of a store table: the minimum shape of its objects, its indexes, and the rules
 * that every replica enforces on writes. `tables.ts` lists the tables, and everything else is
 * derived from that list.
 */
import type { Rule } from './transactions/shape.ts'

/** An object's metadata. It is maintained by the state machine, and callers never set it. */
export interface Meta {
  /** Raft index of the entry that last wrote the object. Optimistic writes pass it as `version`. */
  readonly version: number
  /** Raft index of the entry that created the object. */
  readonly createdVersion: number
  /** RFC 3339 time from the proposer's wall clock. For display only. */
  readonly createdAt: string
  readonly updatedAt: string
}

export interface StoredObject {
  /** 25 base-36 digits. */
  readonly id: string
  readonly meta: Meta
}

/** Returns an object's key in one index, or a list if it can have any number of keys. */
export type KeyOf<T> = (object: T) => string | readonly string[]

/** How the keys of an index subdivide those of its `parent` index. See `subindex.ts`. */
export interface Subdivision<T> {
  readonly parent: string
  readonly parentOfObject: (object: T) => string
  readonly parentOfKey: (key: string) => string
}

/** One transaction's writes to a table, and access to the committed objects. */
export interface TableWrites<T> {
  /** Written objects by ID, in write order. An undefined value is a removal. */
  readonly written: ReadonlyMap<string, T | undefined>
  /** Returns the object as it was before the transaction. */
  readonly stored: (id: string) => T | undefined
  readonly allStored: () => readonly T[]
}

/** A table of objects `T` with the secondary indexes `I`. */
export interface TableDefinition<T, I extends string = string> {
  /** The first format that has the table. Defaults to 1. */
  readonly since?: number
  readonly indexes: Readonly<Record<I, KeyOf<T>>>
  /** The indexes that are only built for those keys of another index that are queried. */
  readonly subdivisions?: Readonly<Partial<Record<I, Subdivision<T>>>>
  /** A unique index, and the error message for a duplicate key. */
  readonly unique?: { readonly index: I; readonly conflictMessage: (object: T) => string }
  /** The minimum shape that an object needs for every replica to handle it safely. */
  readonly shape: Rule
  /**
   * Returns the object in the form in which an entry of `format` stores it, including the fields
   * that the state machine adds. `before` is the object being replaced, if any.
   * @throws SwarmError if the replacement is not allowed
   */
  readonly complete?: (object: T, before: T | undefined, format: number) => StoredObject
  /** Checks the rules that depend on the whole transaction. @throws SwarmError */
  readonly check?: (writes: TableWrites<T>) => void
}
