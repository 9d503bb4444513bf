/** A changing value, read as a stream. A slow reader skips values but always gets the latest. */
export class LatestValue<T> {
  /** The latest value, if the reader has not seen it yet. */
  #unread: { readonly value: T } | undefined
  #wake: (() => void) | undefined

  constructor(value: T) {
    this.#unread = { value }
  }

  set(value: T): void {
    this.#unread = { value }
    this.#wake?.()
  }

  /**
   * Iterates over the current value and its changes until `signal` aborts, then calls `release`.
   * Supports one reader.
   * @yields the latest value
   */
  async *iterate(release: () => void, signal?: AbortSignal): AsyncGenerator<T> {
    const onAbort = (): void => this.#wake?.()
    signal?.addEventListener('abort', onAbort, { once: true })
    try {
      while (!isAborted(signal)) {
        const unread = this.#unread
        if (unread === undefined) await this.#nextChange()
        else {
          this.#unread = undefined
          yield unread.value
        }
      }
    } finally {
      signal?.removeEventListener('abort', onAbort)
      release()
    }
  }

  #nextChange(): Promise<void> {
    const woken = Promise.withResolvers<void>()
    this.#wake = woken.resolve
    return woken.promise
  }
}

function isAborted(signal: AbortSignal | undefined): boolean {
  return signal?.aborted === true
}
