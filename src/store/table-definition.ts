/**
 * What a table of the store is made of: its objects' least shape, its indexes, and the rules that
 * every replica holds its writes to. `tables.ts` lists the tables; all else follows from there.
 */
import type { Rule } from './transactions/shape.ts'

/** Kept by the state machine, never set by a caller. */
export interface Meta {
  /** Raft index of the entry that wrote the object last; the `version` of optimistic writes. */
  readonly version: number
  /** Raft index of the entry that created the object. */
  readonly createdVersion: number
  /** RFC 3339, the proposer's wall clock; for display only. */
  readonly createdAt: string
  readonly updatedAt: string
}

/** What every stored object has. */
export interface StoredObject {
  /** 25 base-36 digits. */
  readonly id: string
  readonly meta: Meta
}

/** Finds an object's key in one index. */
export type KeyOf<T> = (object: T) => string

/** The written side of a table in one transaction, and what is stored below it. */
export interface TableWrites<T> {
  /** By id, in order of writing; undefined: removed. */
  readonly written: ReadonlyMap<string, T | undefined>
  /** The object as it was before the transaction. */
  readonly stored: (id: string) => T | undefined
  readonly allStored: () => readonly T[]
}

/** A table of objects `T` with the secondary indexes `I`. */
export interface TableDefinition<T, I extends string = string> {
  /** The first format that has the table; absent: 1. */
  readonly since?: number
  readonly indexes: Readonly<Record<I, KeyOf<T>>>
  /** The index in which no two objects share a key, and how a refusal names a taken one. */
  readonly unique?: { readonly index: I; readonly refusal: (object: T) => string }
  /** The least that an object must have for every replica's code to be safe on it. */
  readonly shape: Rule
  /**
   * The object as an entry of `format` stores it, with what the state machine adds; `before` is
   * what it replaces.
   * @throws SwarmError when it may not replace that
   */
  readonly complete?: (object: T, before: T | undefined, format: number) => StoredObject
  /** Refuses what only the whole transaction shows to be wrong. @throws SwarmError */
  readonly check?: (writes: TableWrites<T>) => void
}
