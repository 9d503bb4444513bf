/**
 * Batches small writes to a stream. Chunks written in the same event loop iteration, or while a
 * write is in progress, are sent together. Sending a single report costs about as much as sending a
 * 64 KiB batch.
 */
import { setImmediate } from 'node:timers/promises'

/** Once this many bytes are buffered, `write` waits for them to be flushed. */
export const BATCH_BYTES_MAX = 64 * 1024

export class BatchWriter {
  readonly #target: { write(chunk: Uint8Array): Promise<void> }
  /** Chunks not yet written to the target. Their total length is `#pendingBytes`. */
  #pending: Uint8Array[] = []
  #pendingBytes = 0
  /** Set while a write is in progress. */
  #writing: Promise<void> | undefined
  #failure: { readonly error: unknown } | undefined

  constructor(target: { write(chunk: Uint8Array): Promise<void> }) {
    this.#target = target
  }

  /** Resolves when the caller may write again. @throws the error of an earlier write */
  async write(chunk: Uint8Array): Promise<void> {
    this.#throwFailure()
    this.#pending.push(chunk)
    this.#pendingBytes += chunk.length
    this.#writing ??= this.#drain()
    if (this.#pendingBytes >= BATCH_BYTES_MAX) await this.flush()
  }

  /** Resolves when all chunks have been written. @throws the error of a failed write */
  async flush(): Promise<void> {
    await this.#writing
    this.#throwFailure()
  }

  async #drain(): Promise<void> {
    try {
      await setImmediate()
      while (this.#pending.length > 0) {
        const chunk = Buffer.concat(this.#pending, this.#pendingBytes)
        this.#pending = []
        this.#pendingBytes = 0
        await this.#target.write(chunk)
      }
    } catch (error) {
      this.#failure = { error }
    } finally {
      this.#writing = undefined
    }
  }

  #throwFailure(): void {
    if (this.#failure !== undefined) throw this.#failure.error
  }
}
