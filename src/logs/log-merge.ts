/**
 * Merges several logs in order of arrival, as Docker does; ordering by time would require
 * synchronised clocks. Sources can be added while the merge is being read. At most
 * `MERGED_RECORDS_MAX` records (plus one per source) are buffered before the sources block.
 */

/** Number of buffered records at which the sources block. */
export const MERGED_RECORDS_MAX = 64

/** A bounded merge of asynchronous sources, for one reader. */
export class LogMerge<T> {
  readonly #records: T[] = []
  readonly #pumps = new Set<Promise<void>>()
  /** Sources that are waiting for buffer space. */
  #blockedSources: (() => void)[] = []
  #wakeReader: (() => void) | undefined
  /** No more sources will be added. */
  #sealed = false
  /** The reader has stopped. */
  #stopped = false
  #failure: { readonly error: unknown } | undefined

  /** Adds a source. If it fails, the reader gets its error. */
  add(source: AsyncIterable<T>): void {
    const pump = this.#pump(source).finally(() => {
      this.#pumps.delete(pump)
      this.#notifyReader()
    })
    this.#pumps.add(pump)
  }

  /** Number of sources that have not ended. */
  get active(): number {
    return this.#pumps.size
  }

  /** Ends the merge once the current sources have ended. */
  seal(): void {
    this.#sealed = true
    this.#notifyReader()
  }

  /** Makes the reader fail with `error`. */
  fail(error: unknown): void {
    this.#failure ??= { error }
    this.#notifyReader()
  }

  /**
   * Reads the merged log.
   * @yields records in order of arrival
   * @throws the error of a failed source
   */
  async *read(): AsyncGenerator<T> {
    try {
      for (;;) {
        const record = this.#records.shift()
        if (record !== undefined) {
          if (this.#records.length < MERGED_RECORDS_MAX) this.#wakeSources()
          yield record
        } else if (this.#failure !== undefined) {
          throw this.#failure.error
        } else if (this.#sealed && this.#pumps.size === 0) {
          return
        } else {
          await new Promise<void>((resolve) => (this.#wakeReader = resolve))
        }
      }
    } finally {
      this.#stopped = true
      this.#wakeSources()
    }
  }

  /** Resolves when all sources have stopped. The caller must cancel them first. */
  async waitForSources(): Promise<void> {
    await Promise.all(this.#pumps)
  }

  async #pump(source: AsyncIterable<T>): Promise<void> {
    try {
      for await (const record of source) {
        if (this.#stopped) return
        this.#records.push(record)
        this.#notifyReader()
        while (this.#mustWait()) {
          await new Promise<void>((resolve) => this.#blockedSources.push(resolve))
        }
      }
    } catch (error) {
      this.fail(error)
    }
  }

  #mustWait(): boolean {
    return !this.#stopped && this.#records.length >= MERGED_RECORDS_MAX
  }

  #notifyReader(): void {
    this.#wakeReader?.()
    this.#wakeReader = undefined
  }

  #wakeSources(): void {
    const waiting = this.#blockedSources
    this.#blockedSources = []
    for (const wake of waiting) wake()
  }
}
