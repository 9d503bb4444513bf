/** Virtual time for simulations of whole nodes, on the event loop of the Raft simulator. */
import { setImmediate } from 'node:timers'
import type { Timer } from '../../../base/clock.ts'
import { EventLoop } from '../../../raft/testing/sim/environment/event-loop.ts'

/** Virtual time between two checks of a condition. */
const POLL_INTERVAL_MS = 20

/** Runs events in virtual time. Nothing happens unless one of the `run` methods is awaited. */
export class Simulation {
  // libp2p's streams read the system time, but only to record it.
  readonly #loop = new EventLoop({ timersFirst: true, allowsSystemTime: true })

  get nowMs(): number {
    return this.#loop.nowMs
  }

  /** Schedules an event outside any process. */
  after(delayMs: number, run: () => void): Timer {
    return this.#loop.after(delayMs, 'script', { run })
  }

  async runFor(durationMs: number): Promise<void> {
    // Let the caller's pending promise jobs schedule their events before time moves on.
    await new Promise((resolve) => setImmediate(resolve))
    await this.#loop.run(this.nowMs + durationMs, () => true)
  }

  /** Runs until `condition` holds and returns the time taken. Throws after `timeoutMs`. */
  async runUntil(subject: string, condition: () => boolean, timeoutMs: number): Promise<number> {
    const startMs = this.nowMs
    while (!condition()) {
      if (this.nowMs - startMs >= timeoutMs) {
        throw new Error(`timed out after ${timeoutMs} ms of virtual time waiting until ${subject}`)
      }
      await this.runFor(POLL_INTERVAL_MS)
    }
    return this.nowMs - startMs
  }

  /** Runs until `work` settles, and returns its result. */
  async complete<T>(subject: string, work: Promise<T>, timeoutMs: number): Promise<T> {
    let isSettled = false
    const onSettled = (): void => {
      isSettled = true
    }
    work.then(onSettled, onSettled)
    await this.runUntil(subject, () => isSettled, timeoutMs)
    return work
  }
}
