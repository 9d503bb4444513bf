/** Those who want a program's streams from its first byte on, before it runs. */
import type { ProgramSession } from './process-session.ts'

interface Waiter {
  readonly resolve: (session: ProgramSession) => void
  readonly reject: (error: unknown) => void
}

/** Of all tasks, by their directories. */
export class AwaitedStarts {
  readonly #waiters = new Map<string, Set<Waiter>>()

  /** Resolves at the next start. @throws the signal's reason */
  next(directory: string, signal: AbortSignal): Promise<ProgramSession> {
    const { promise, resolve, reject } = Promise.withResolvers<ProgramSession>()
    const waiters = this.#waiters.get(directory) ?? new Set()
    const waiter = { resolve, reject }
    this.#waiters.set(directory, waiters.add(waiter))
    const onAbort = (): void => {
      waiters.delete(waiter)
      if (waiters.size === 0) this.#waiters.delete(directory)
      reject(signal.reason)
    }
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
    return promise.finally(() => signal.removeEventListener('abort', onAbort))
  }

  /** The program is about to run: opens its streams once for each who waits. */
  async begin(directory: string, open: () => Promise<ProgramSession>): Promise<void> {
    const waiters = this.#waiters.get(directory)
    this.#waiters.delete(directory)
    await Promise.all(
      [...(waiters ?? [])].map(({ resolve, reject }) => open().then(resolve, reject)),
    )
  }
}
