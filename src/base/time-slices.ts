/** Splits long-running work into time slices, so that the event loop can run between them. */
import { setImmediate } from 'node:timers/promises'
import type { Clock } from './clock.ts'

/** Length of a slice. It is far too short to delay a heartbeat or request noticeably. */
const SLICE_MS = 4
/** Number of steps between clock reads, which are expensive on some machines. */
const STEPS_PER_CLOCK_READ = 16

/** Decides when long-running work should yield, based on elapsed time. */
export class TimeSlices {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  #startedMs = -Infinity
  #steps = 0

  constructor(clock: Pick<Clock, 'monotonicMs'>) {
    this.#clock = clock
  }

  /** Call after each step or batch of steps. Returns a promise to await if the slice is used up. */
  maybeYield(steps = 1): Promise<void> | undefined {
    this.#steps += steps
    if (this.#steps < STEPS_PER_CLOCK_READ) return undefined
    this.#steps = 0
    if (this.#clock.monotonicMs() - this.#startedMs < SLICE_MS) return undefined
    return this.#yield()
  }

  async #yield(): Promise<void> {
    await setImmediate()
    this.#startedMs = this.#clock.monotonicMs()
  }
}

/** Yields after a fixed number of steps, for code that has no clock. */
export class StepSlices {
  readonly #maxSteps: number
  #steps = 0

  /** @param maxSteps steps per slice; choose enough to take a millisecond or two */
  constructor(maxSteps: number) {
    this.#maxSteps = maxSteps
  }

  /** Call after each step or batch of steps. Returns a promise to await if the slice is used up. */
  maybeYield(steps = 1): Promise<void> | undefined {
    this.#steps += steps
    if (this.#steps < this.#maxSteps) return undefined
    this.#steps = 0
    return setImmediate()
  }
}
