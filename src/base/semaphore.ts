/** A counting semaphore, which limits how much work of one kind runs concurrently. */
import { SwarmError } from './errors.ts'

/** A permit, which is released when it is disposed of. */
interface Slot extends Disposable {
  /** False if the semaphore was closed, in which case the work must not start. */
  readonly granted: boolean
}

/** Admits callers in order of arrival. */
export class Semaphore {
  #free: number
  #closed = false
  /** Waiting callers, oldest first. */
  readonly #waiting = new Set<(granted: boolean) => void>()

  constructor(size: number) {
    this.#free = size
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
    for (const enter of this.#waiting) enter(false)
    this.#waiting.clear()
  }

  #acquire(signal: AbortSignal | undefined): Promise<boolean> | boolean {
    if (this.#closed) return false
    if (this.#free > 0) {
      this.#free -= 1
      return true
    }
    return new Promise((resolve, reject) => {
      const enter = (granted: boolean): void => {
        signal?.removeEventListener('abort', leave)
        resolve(granted)
      }
      const leave = (): void => {
        this.#waiting.delete(enter)
        reject(signal?.reason as Error)
      }
      signal?.addEventListener('abort', leave, { once: true })
      this.#waiting.add(enter)
    })
  }

  #release(): void {
    const [next] = this.#waiting
    if (next === undefined) {
      this.#free += 1
      return
    }
    this.#waiting.delete(next)
    next(true)
  }
}
