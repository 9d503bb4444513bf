/**
 * One run of a single-threaded program, from its start until the machine loses power. Its CPU is a
 * serial resource: while the process is busy, timers and input wait. They then run in rounds, as in
 * libuv: first every timer that is due, then all the input that has arrived. A burst of input
 * therefore delays timers by the whole burst.
 */
import type { Clock, Timer } from '../../../base/clock.ts'
import type { Simulation } from './simulation.ts'

/** The CPU time that a node is charged. All other work is free. */
export interface CpuCosts {
  /** For each end of a handshake. */
  readonly handshakeMs: number
  /** For each message sent or received. */
  readonly messageMs: number
  /** For each KiB sent or received, in addition to `messageMs`. */
  readonly kibibyteMs: number
}

export const SERVER_CPU: CpuCosts = { handshakeMs: 10, messageMs: 0.1, kibibyteMs: 0.01 }
export const BOARD_CPU: CpuCosts = { handshakeMs: 100, messageMs: 1, kibibyteMs: 0.1 }

/** Node.js does not run a timer sooner than this. */
const TIMER_DELAY_MIN_MS = 1
const WALL_ORIGIN_MS = Date.UTC(2026, 0)

type Job = () => void

/** A process, which is also the clock of the code that runs in it. */
export class SimulatedProcess implements Clock {
  readonly costs: CpuCosts
  readonly #simulation: Simulation
  #isAlive = true
  #busyUntilMs = 0
  #cpuMs = 0
  #dueTimers: Job[] = []
  #input: Job[] = []
  /** The remaining jobs of the current round, last first. */
  #round: Job[] = []
  #isScheduled = false

  constructor(simulation: Simulation, costs: CpuCosts) {
    this.#simulation = simulation
    this.costs = costs
  }

  get isAlive(): boolean {
    return this.#isAlive
  }

  /** The total CPU time charged so far. */
  get cpuMs(): number {
    return this.#cpuMs
  }

  monotonicMs(): number {
    return Math.max(this.#simulation.nowMs, this.#busyUntilMs)
  }

  wallMs(): number {
    return WALL_ORIGIN_MS + Math.floor(this.monotonicMs())
  }

  after(delayMs: number, callback: () => void): Timer {
    let pending: Job | undefined = callback
    const busyMs = this.monotonicMs() - this.#simulation.nowMs
    const event = this.#simulation.after(busyMs + Math.max(TIMER_DELAY_MIN_MS, delayMs), () =>
      this.#enqueue(this.#dueTimers, () => pending?.()),
    )
    return {
      cancel: () => {
        pending = undefined
        event.cancel()
      },
    }
  }

  /** Runs `job` once the process gets to it. Call it only from an event outside any process. */
  onInput(job: Job): void {
    this.#enqueue(this.#input, job)
  }

  /** Keeps the CPU busy. The process's clock advances at once. */
  spend(durationMs: number): void {
    this.#busyUntilMs = this.monotonicMs() + durationMs
    this.#cpuMs += durationMs
  }

  /** Stops the process without running any more of its code. */
  kill(): void {
    this.#isAlive = false
    this.#dueTimers = []
    this.#input = []
    this.#round = []
  }

  #enqueue(queue: Job[], job: Job): void {
    if (!this.#isAlive) return
    queue.push(job)
    if (!this.#isScheduled) this.#step()
  }

  /** Runs at most one job, so that its promise jobs run before the next one. */
  #step(): void {
    this.#isScheduled = false
    if (this.#busyUntilMs <= this.#simulation.nowMs) {
      if (this.#round.length === 0) {
        this.#round = [...this.#dueTimers.splice(0), ...this.#input.splice(0)].toReversed()
      }
      this.#round.pop()?.()
    }
    if (this.#round.length + this.#dueTimers.length + this.#input.length === 0) return
    this.#isScheduled = true
    this.#simulation.after(this.#busyUntilMs - this.#simulation.nowMs, () => this.#step())
  }
}
