/** A private, writable copy of a replica. It shares the replica's objects, which never change. */
import { wallTimeText, type Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { formatOf, releaseOf } from '../../store/format.ts'
import { Store, type StoreImage } from '../../store/store.ts'
import { TABLES, tableNames } from '../../store/tables.ts'
import { minimumFormatFor } from '../../store/transactions/transaction-shape.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

/** Captures the objects that `store` shows, without its request history and audit log. */
export function imageOf(store: StoreView): StoreImage {
  const tables = new Map(tableNames(TABLES).map((table) => [table, store.list(table)]))
  return { index: store.index, tables, requests: [], audit: [] }
}

export class ForkedStore extends Store {
  readonly #clock: Pick<Clock, 'wallMs'>

  private constructor(clock: Pick<Clock, 'wallMs'>) {
    super()
    this.#clock = clock
  }

  static async of(image: StoreImage, clock: Pick<Clock, 'wallMs'>): Promise<ForkedStore> {
    const store = new ForkedStore(clock)
    await store.loadGradually(image)
    return store
  }

  /** Applies a transaction and returns its index. @throws SwarmError if it is rejected */
  write(actions: readonly Action[], minimumFormat = 0): number {
    const format = formatOf(this)
    const needed = actions.reduce(
      (highest, action) => Math.max(highest, minimumFormatFor(action)),
      minimumFormat,
    )
    if (needed > format) {
      throw new SwarmError(
        'FAILED_PRECONDITION',
        `this needs Skein ${releaseOf(needed)} or later on every node; upgrade the older nodes, ` +
          'or continue without them: skein swarm upgrade --force',
      )
    }
    const index = this.index + 1
    const transaction = {
      requestId: String(index),
      at: wallTimeText(this.#clock.wallMs()),
      actions,
    }
    const result = this.applyTransaction(transaction, index, format)
    if (!result.ok) throw new SwarmError(result.code, result.message)
    return index
  }
}
