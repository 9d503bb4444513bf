/**
 * The store as API users see it. Specs are decrypted on a manager, and have their secret parts
 * omitted on a node that may not read them. Commits are passed through unchanged.
 */
import type { AuditEvent } from '../../store/audit/audit-event.ts'
import type { Indexes, TableName, Tables } from '../../store/tables.ts'
import type { SealedContent } from '../../store/tables/secrets.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Commit, StoreView } from '../../store/view.ts'
import { hasSealedContent, type SealedSpecs } from './sealed-specs.ts'

/** A store view that decrypts the objects it returns. */
export class DecryptedStore implements StoreView {
  readonly #store: StoreView
  readonly #sealedSpecs: SealedSpecs

  constructor(store: StoreView, sealedSpecs: SealedSpecs) {
    this.#store = store
    this.#sealedSpecs = sealedSpecs
  }

  get index(): number {
    return this.#store.index
  }

  get<T extends TableName>(table: T, id: string): Tables[T] | undefined {
    const object = this.#store.get(table, id)
    return object === undefined ? undefined : this.#decrypt(table, object)
  }

  list<T extends TableName>(table: T): Tables[T][] {
    return this.#decryptAll(table, this.#store.list(table))
  }

  find<T extends TableName, I extends keyof Indexes[T] & string>(
    table: T,
    index: I,
    key: string,
  ): Tables[T][] {
    return this.#decryptAll(table, this.#store.find(table, index, key))
  }

  findByIdPrefix<T extends TableName>(table: T, prefix: string): Tables[T][] {
    return this.#decryptAll(table, this.#store.findByIdPrefix(table, prefix))
  }

  cluster(): Tables['cluster'] | undefined {
    return this.#store.cluster()
  }

  audit(): readonly AuditEvent[] {
    return this.#store.audit()
  }

  onCommit(listener: (commit: Commit) => void): () => void {
    return this.#store.onCommit(listener)
  }

  waitForIndex(index: number, options?: { readonly signal?: AbortSignal }): Promise<void> {
    return this.#store.waitForIndex(index, options)
  }

  #decryptAll<T extends TableName>(table: T, objects: Tables[T][]): Tables[T][] {
    if (table !== 'services' && table !== 'tasks' && !hasSealedContent(table)) return objects
    return objects.map((object) => this.#decrypt(table, object))
  }

  /** The casts are needed because the compiler cannot narrow the object type from `table`. */
  #decrypt<T extends TableName>(table: T, object: Tables[T]): Tables[T] {
    const sealedSpecs = this.#sealedSpecs
    if (table === 'services') return sealedSpecs.decryptService(object as Service) as Tables[T]
    if (table === 'tasks') return sealedSpecs.decryptTask(object as Task) as Tables[T]
    if (!hasSealedContent(table)) return object
    return sealedSpecs.decryptSecret(object as Tables[T] & SealedContent)
  }
}
