/**
 * The read interface of the store: synchronous reads of the local replica and a stream of commits.
 * A replica may lag behind the leader, so the control plane only makes decisions on the leader.
 */
import type { AuditEvent } from './audit/audit-event.ts'
import type { Indexes, TableName, Tables } from './tables.ts'

/** One object before and after a transaction: created, updated or removed. */
export type Change = {
  readonly [T in TableName]: {
    readonly table: T
    readonly id: string
    /** Undefined if the object was created. */
    readonly before?: Tables[T]
    /** Undefined if the object was removed. */
    readonly after?: Tables[T]
  }
}[TableName]

/**
 * The changes of one applied transaction. After a `restored` commit, anything may have changed, so
 * listeners must read the store again.
 */
export type Commit =
  | { readonly type: 'changes'; readonly index: number; readonly changes: readonly Change[] }
  | { readonly type: 'restored'; readonly index: number }

/** Read access. Objects are frozen. Lists are sorted by ID, and the caller may modify them. */
export interface StoreView {
  /** Index of the last applied entry. */
  readonly index: number
  get<T extends TableName>(table: T, id: string): Tables[T] | undefined
  list<T extends TableName>(table: T): Tables[T][]
  /** Returns all objects whose index key equals `key`. */
  find<T extends TableName, I extends keyof Indexes[T] & string>(
    table: T,
    index: I,
    key: string,
  ): Tables[T][]
  /** Returns all objects whose ID starts with `prefix`. */
  findByIdPrefix<T extends TableName>(table: T, prefix: string): Tables[T][]
  /** Returns the cluster object, or undefined until the replica has caught up to its creation. */
  cluster(): Tables['cluster'] | undefined
  /** Returns the most recent audit events, oldest first. */
  audit(): readonly AuditEvent[]
  /**
   * Calls `listener` synchronously after each transaction that changed something. Returns a
   * function that unsubscribes it.
   */
  onCommit(listener: (commit: Commit) => void): () => void
  /** Resolves once this replica has applied entry `index`. @throws the signal's reason */
  waitForIndex(index: number, options?: { readonly signal?: AbortSignal }): Promise<void>
}
