/**
 * The store as Raft's state machine. It decodes and applies committed entries, and writes and reads
 * snapshots. A corrupt entry changes nothing and has the same error result on every replica. An
 * entry that raises the format beyond what this release knows stops Raft on this node, because
 * continuing would make its replica diverge.
 */
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Index } from '../raft/core/log/entry.ts'
import type { CommittedEntry, StateMachine } from '../raft/runtime/interfaces.ts'
import { decodeTransaction, readFormatByte } from './codec.ts'
import { formatOf } from './format.ts'
import { readSnapshot, writeSnapshot } from './snapshot.ts'
import { Store, rejectedResult } from './store.ts'
import type { Transaction, TransactionResult } from './transactions/transaction.ts'

/** Applies the Raft log to a {@link Store}. */
export class StoreStateMachine implements StateMachine<TransactionResult> {
  readonly store: Store

  constructor(store: Store = new Store()) {
    this.store = store
  }

  apply(entries: readonly CommittedEntry[]): readonly TransactionResult[] {
    return entries.map((entry) => this.#applyOne(entry))
  }

  /** Captures the state at the time of the call. Later entries do not affect the snapshot. */
  snapshot(): AsyncIterable<Uint8Array> {
    return writeSnapshot(this.store.image())
  }

  /** @throws STORAGE_CORRUPT or NEWER_FORMAT, leaving the store unchanged */
  async restore(source: AsyncIterable<Uint8Array>, index: Index): Promise<void> {
    const image = await readSnapshot(source, this.store.tables)
    await this.store.loadGradually({ ...image, index: Math.max(image.index, index) })
  }

  #applyOne(entry: CommittedEntry): TransactionResult {
    const format = readFormatByte(entry.data)
    let transaction: Transaction
    try {
      transaction = decodeTransaction(entry.data, this.store.tables)
      assertFormatEnabled(this.store, transaction, format)
    } catch (error) {
      if (!isSwarmError(error) || error.code === 'NEWER_FORMAT') throw error
      this.store.skip(entry.index)
      return rejectedResult(entry.index, error)
    }
    return this.store.applyTransaction(transaction, entry.index, format)
  }
}

/**
 * Rejects an entry whose format is newer than the swarm's. Older releases skip such entries, so
 * every replica must skip them until the format is raised.
 */
function assertFormatEnabled(store: Store, { actions }: Transaction, format: number): void {
  if (format <= formatOf(store) || actions.some((action) => action.type === 'raiseFormat')) return
  throw new SwarmError('INVALID_ARGUMENT', `transaction: format ${format} is not in force`)
}
