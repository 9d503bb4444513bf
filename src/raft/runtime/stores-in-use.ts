/**
 * Tracks which stores a `Raft` in this process is using, so that offline operations on them can be
 * rejected. Other processes are kept out by the store's own lock, if it has one.
 */
import { RaftError } from '../base/errors.ts'
import type { LogStore } from '../storage/interfaces.ts'

const storesInUse = new WeakSet<LogStore>()

export function markInUse(store: LogStore): void {
  storesInUse.add(store)
}

export function markFree(store: LogStore): void {
  storesInUse.delete(store)
}

/** @throws FAILED_PRECONDITION */
export function assertNotInUse(store: LogStore): void {
  if (!storesInUse.has(store)) return
  throw new RaftError('FAILED_PRECONDITION', 'raft: these stores are in use; stop the member first')
}
