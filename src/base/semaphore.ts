/** A counting semaphore, which limits how much work of one kind runs concurrently. */
import { SwarmError } from './errors.ts'

/** A permit, which is released when it is disposed of. */
interface Slot extends Disposable {
  /** False if the semaphore was closed, in which case the work must not start. */
  readonly granted: boolean
}

/** Admits callers in order of arrival. */
export class Semaphore {
  #available: number
  #closed = false
  /** Waiting callers, oldest first. */
  readonly #waiting = new Set<(granted: boolean) => void>()

  constructor(size: number) {
    this.#available = size
  }

  /** Whether a caller would get a slot without waiting. */
  get hasFreeSlot(): boolean {
    return this.#available > 0
  }

  get hasQueue(): boolean {
    return this.#waiting.size > 0
  }

  /** Runs `work` in a slot. @throws the signal's reason while waiting, or what `work` throws */
  async run<T>(signal: AbortSignal, work: () => Promise<T>): Promise<T> {
    using slot = await this.take(signal)
    if (!slot.granted) throw new SwarmError('ABORTED', 'semaphore: closed')
    return await work()
  }

  /** Waits for a slot, or until {@link close}. @throws the signal's reason when it aborts first */
  async take(signal?: AbortSignal): Promise<Slot> {
    signal?.throwIfAborted()
    const granted = await this.#acquire(signal)
    return {
      granted,
      [Symbol.dispose]: () => {
        if (granted) this.#release()
      },
    }
  }

  /** Wakes all waiting callers without granting them a slot. */
  close(): void {
    this.#closed = true
    for (const wake of this.#waiting) wake(false)
    this.#waiting.clear()
  }

  #acquire(signal: AbortSignal | undefined): Promise<boolean> | boolean {
    if (this.#closed) return false
    if (this.#available > 0) {
      this.#available -= 1
      return true
    }
    return new Promise((resolve, reject) => {
      const wake = (granted: boolean): void => {
        signal?.removeEventListener('abort', onAbort)
        resolve(granted)
      }
      const onAbort = (): void => {
        this.#waiting.delete(wake)
        reject(signal?.reason as Error)
      }
      signal?.addEventListener('abort', onAbort, { once: true })
      this.#waiting.add(wake)
    })
  }

  #release(): void {
    const [next] = this.#waiting
    if (next === undefined) {
      this.#available += 1
      return
    }
    this.#waiting.delete(next)
    next(true)
  }
}
