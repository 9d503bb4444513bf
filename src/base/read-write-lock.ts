/**
 * A read-write lock that gives readers priority. Any number of callers may hold it with `shared`.
 * An `exclusive` caller waits until they have all finished. New `shared` callers wait for one that
 * is running, but not for one that is queued.
 */
import { rejectOnAbort } from './deadline.ts'

export class ReadWriteLock {
  #sharedCount = 0
  #isExclusive = false
  /** Every release wakes all waiters, which then recheck their condition. */
  #waiters: (() => void)[] = []

  /** Whether the lock is free. */
  get isIdle(): boolean {
    return !this.#isExclusive && this.#sharedCount === 0
  }

  /** Runs `work` while no exclusive work is running. */
  async shared<T>(work: () => Promise<T>): Promise<T> {
    while (this.#isExclusive) await this.#waitForRelease()
    this.#sharedCount++
    try {
      return await work()
    } finally {
      this.#sharedCount--
      this.#wake()
    }
  }

  /** Runs `work` while no other work is running. `signal` ends only the wait for the lock. */
  async exclusive<T>(work: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    while (!this.isIdle) {
      const released = this.#waitForRelease()
      await (signal === undefined ? released : rejectOnAbort(signal, released))
    }
    this.#isExclusive = true
    try {
      return await work()
    } finally {
      this.#isExclusive = false
      this.#wake()
    }
  }

  #waitForRelease(): Promise<void> {
    return new Promise((resolve) => this.#waiters.push(resolve))
  }

  #wake(): void {
    const waiters = this.#waiters
    this.#waiters = []
    for (const wake of waiters) wake()
  }
}
