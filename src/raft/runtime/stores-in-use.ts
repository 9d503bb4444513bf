/**
 * Tracks which stores a `Raft` in this process is using, so that offline operations on them can be
 * rejected. Stores that take a lock keep other processes out themselves.
 */
import { RaftError } from '../base/errors.ts'
import type { LogStore } from '../storage/ports.ts'

const used = new WeakSet<LogStore>()

export function markInUse(store: LogStore): void {
  used.add(store)
}

export function markFree(store: LogStore): void {
  used.delete(store)
}

/** @throws FAILED_PRECONDITION */
export function assertNotInUse(store: LogStore): void {
  if (!used.has(store)) return
  throw new RaftError('FAILED_PRECONDITION', 'raft: these stores are in use; stop the member first')
}
