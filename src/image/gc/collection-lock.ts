/**
 * Keeps garbage collection from running while content is being added. Newly added blobs are not
 * referenced yet and must not be collected.
 *
 * Any number of callers may add content (`shared`). A collection (`exclusive`) waits until they
 * have all finished. New callers wait for a running collection, but not for a queued one.
 */

/** A read-write lock that gives readers priority. */
export class CollectionLock {
  #sharedCount = 0
  #isExclusive = false
  /** Every release wakes all waiters, which then recheck their condition. */
  #waiters: (() => void)[] = []

  /** Whether the lock is free. */
  get isIdle(): boolean {
    return !this.#isExclusive && this.#sharedCount === 0
  }

  /** Runs `work` while no collection is running. */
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

  /** Runs `work` while no content is being added. */
  async exclusive<T>(work: () => Promise<T>): Promise<T> {
    while (this.#isExclusive || this.#sharedCount > 0) await this.#waitForRelease()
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
