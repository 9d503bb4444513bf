/**
 * Applies the latest desired state, one asynchronous run at a time. A request made during a run
 * replaces any earlier request that has not started. For example, it is used to start and stop the
 * leader's loops as leadership changes.
 */

export class LatestTask<T> {
  readonly #apply: (desired: T) => Promise<void>
  readonly #onFailure: (error: unknown) => void
  #next: { readonly desired: T } | undefined
  #running: Promise<void> | undefined

  constructor(apply: (desired: T) => Promise<void>, onFailure: (error: unknown) => void) {
    this.#apply = apply
    this.#onFailure = onFailure
  }

  /** Requests a new desired state and returns immediately. */
  request(desired: T): void {
    this.#next = { desired }
    // Start in a later microtask, so that `#running` is set if the work itself makes a request.
    this.#running ??= Promise.resolve().then(() => this.#run())
  }

  /** Resolves when no request is pending or running. */
  async settled(): Promise<void> {
    while (this.#running !== undefined) await this.#running
  }

  async #run(): Promise<void> {
    while (this.#next !== undefined) {
      const { desired } = this.#next
      this.#next = undefined
      try {
        await this.#apply(desired)
      } catch (error) {
        this.#onFailure(error)
      }
    }
    this.#running = undefined
  }
}
