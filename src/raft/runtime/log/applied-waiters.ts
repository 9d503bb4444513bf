/** Calls that wait for an index to be applied locally. */
import type { Index } from '../../core/log/entry.ts'
import type { CallOptions, PendingCall, PendingCalls } from './pending-calls.ts'

interface Waiter {
  readonly index: Index
  readonly call: PendingCall<void>
}

export class AppliedWaiters {
  readonly #calls: PendingCalls
  #waiters: Waiter[] = []

  constructor(calls: PendingCalls) {
    this.#calls = calls
  }

  /** Resolves once `onApplied` is called with `index` or higher. */
  add(index: Index, options: CallOptions): Promise<void> {
    const message = `raft: timed out waiting for entry ${index} to be applied`
    const call = this.#calls.start<void>(options, message)
    this.#waiters.push({ index, call })
    return call.promise
  }

  onApplied(appliedIndex: Index): void {
    if (this.#waiters.length === 0) return
    for (const { index, call } of this.#waiters) if (index <= appliedIndex) call.resolve()
    this.#waiters = this.#waiters.filter(({ call }) => !call.settled)
  }
}
