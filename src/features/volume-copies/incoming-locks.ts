/** Lets one copy at a time receive a volume, and deletes the data of copies that never resume. */
import { existsSync } from 'node:fs'
import type { Timer } from '../../base/clock.ts'
import type { CopyState } from '../../volumes/copy-state.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** How long received data is kept after the last attempt, or after the daemon starts. */
export const RESUMABLE_MS = 24 * 60 * 60_000

interface Components extends ClockAndLog {
  readonly copies: CopyState
}

export class IncomingLocks implements Disposable {
  readonly #components: Components
  readonly #timers = new Map<string, Timer>()

  constructor(components: Components) {
    this.#components = components
  }

  /** Waits until no other copy is receiving the volume. */
  async acquire(name: string, signal?: AbortSignal): Promise<Disposable> {
    const slot = await this.#components.copies.incomingLock(name).take(signal)
    this.#timers.get(name)?.cancel()
    this.#timers.delete(name)
    return {
      [Symbol.dispose]: () => {
        this.expireLater(name)
        slot[Symbol.dispose]()
      },
    }
  }

  expireLater(name: string): void {
    const { clock, log, copies } = this.#components
    if (this.#timers.has(name) || !existsSync(copies.path(name, 'incoming'))) return
    const timer = clock.after(RESUMABLE_MS, () => {
      this.#timers.delete(name)
      copies.discardIncoming(name).catch((error: unknown) => {
        log.warn({ volume: name, err: error }, 'could not delete an abandoned copy')
      })
    })
    this.#timers.set(name, timer)
  }

  [Symbol.dispose](): void {
    for (const timer of this.#timers.values()) timer.cancel()
  }
}
