/**
 * Saves the latest version of some state. Each request is written immediately. If the write fails,
 * a loop retries it, and reports it if the failure lasts.
 */
import { LatestTask } from '../../base/latest-task.ts'
import type { LoopHandle, Loops } from './loop.ts'

export class StateWriter<T> {
  readonly #writes: LatestTask<T>
  readonly #retries: LoopHandle
  #latest: { readonly state: T } | undefined
  #failure: { readonly error: unknown } | undefined

  constructor(loops: Loops, name: string, write: (state: T) => Promise<void>) {
    this.#writes = new LatestTask(
      async (state) => {
        await write(state)
        this.#failure = undefined
      },
      (error) => {
        if (this.#failure === undefined) this.#retries.wake()
        this.#failure = { error }
      },
    )
    const retry = (): Promise<void> => this.#retry()
    this.#retries = loops.add({ name, runsOn: 'all', load: () => ({ pass: retry, stop: retry }) })
  }

  request(state: T): void {
    this.#latest = { state }
    this.#writes.request(state)
  }

  /** Resolves once the latest state has been written, or the attempt has failed. */
  settled(): Promise<void> {
    return this.#writes.settled()
  }

  /** Makes a last attempt if the state has not been saved. */
  async close(): Promise<void> {
    await this.settled()
    await this.#retries[Symbol.asyncDispose]()
  }

  async #retry(): Promise<void> {
    if (this.#failure && this.#latest) this.#writes.request(this.#latest.state)
    await this.settled()
    if (this.#failure) throw this.#failure.error
  }
}
