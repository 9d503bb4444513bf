/** Times the work that a commit triggers, by observing the reconcilers' calls from outside. */
import { systemClock, type Clock } from '../../src/base/clock.ts'
import { COALESCE_MS } from '../../src/network/store-follower.ts'
import type { DataPlane } from '../../src/network/plane/plane.ts'
import type { LoadBalancer } from '../../src/network/interfaces.ts'

/** A real clock, except that the reconcilers' batching delay is skipped. */
export const NO_BATCHING_CLOCK: Clock = {
  ...systemClock,
  after(delayMs, callback) {
    if (delayMs !== COALESCE_MS) return systemClock.after(delayMs, callback)
    const handle = setImmediate(callback)
    return { cancel: () => clearImmediate(handle) }
  },
}

/** Number of consecutive idle polls after which no more work is expected. */
const IDLE_POLLS = 3

/** Tracks calls to a load balancer and a data plane. */
export class ApplyTimer {
  #running = 0
  #finished = 0
  #finishedMs = 0
  #failures: readonly unknown[] = []

  balancer(inner: LoadBalancer): LoadBalancer {
    const track = this.#track.bind(this)
    return new Proxy(inner, {
      get(target, name) {
        const value: unknown = Reflect.get(target, name, target)
        if (typeof value !== 'function') return value
        const call = (...args: readonly unknown[]): unknown => Reflect.apply(value, target, args)
        if (name === 'close') return call
        return (...args: readonly unknown[]) => track(() => call(...args) as Promise<unknown>)
      },
    })
  }

  plane(inner: DataPlane): Pick<DataPlane, 'apply' | 'forget'> {
    return {
      apply: (...args) => this.#track(() => inner.apply(...args)),
      forget: () => inner.forget(),
    }
  }

  /**
   * Runs `trigger` and returns the milliseconds until the work that it caused has finished. Waits
   * for at least `minCalls` calls.
   * @throws if a call reports a failure
   */
  async after(trigger: () => void, minCalls = 0): Promise<number> {
    const expected = this.#finished + minCalls
    const startMs = performance.now()
    trigger()
    this.#finishedMs = performance.now()
    for (let idle = 0; idle < IDLE_POLLS; idle += 1) {
      await new Promise((resolve) => {
        setTimeout(resolve, 1)
      })
      if (this.#running > 0 || this.#finished < expected) idle = -1
    }
    if (this.#failures.length > 0) throw new Error(JSON.stringify(this.#failures))
    return this.#finishedMs - startMs
  }

  async #track<T>(work: () => Promise<T>): Promise<T> {
    this.#running += 1
    try {
      const result = await work()
      const problems = Array.isArray(result) ? result : (result as { problems: unknown[] }).problems
      if (problems.length > 0) this.#failures = problems
      return result
    } finally {
      this.#running -= 1
      this.#finished += 1
      this.#finishedMs = performance.now()
    }
  }
}
