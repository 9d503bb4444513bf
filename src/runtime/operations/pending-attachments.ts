/**
 * Lets clients attach to a process before it starts, so that they get its output from the first
 * byte.
 */
import type { ProcessSession } from './process-session.ts'

interface Waiter {
  readonly resolve: (session: ProcessSession) => void
  readonly reject: (error: unknown) => void
}

/** The waiting clients of all tasks, keyed by task directory. */
export class PendingAttachments {
  readonly #waiters = new Map<string, Set<Waiter>>()

  /**
   * Resolves with a session when the task next starts.
   * @throws the signal's reason
   */
  waitForStart(directory: string, signal: AbortSignal): Promise<ProcessSession> {
    const { promise, resolve, reject } = Promise.withResolvers<ProcessSession>()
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

  /** Opens one session for each waiting client. Call it just before the process starts. */
  async attachAll(directory: string, open: () => Promise<ProcessSession>): Promise<void> {
    const waiters = this.#waiters.get(directory)
    this.#waiters.delete(directory)
    await Promise.all(
      [...(waiters ?? [])].map(({ resolve, reject }) => open().then(resolve, reject)),
    )
  }
}
