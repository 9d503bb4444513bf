/** Samples this node's resource usage once a minute for its history. */
import type { NodeReading } from './interfaces.ts'
import type { Timer } from '../../base/clock.ts'
import { SAMPLE_INTERVAL_MS, UsageHistory } from './history.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** The first sample waits so that it does not slow down the daemon's start. */
const FIRST_SAMPLE_MS = 5_000

interface Components extends ClockAndLog {
  readonly local: { read(): Promise<NodeReading> }
}

export class UsageRecorder implements AsyncDisposable {
  readonly history = new UsageHistory()
  readonly #components: Components
  readonly #originMs: number
  #timer: Timer
  #sampling: Promise<void> | undefined
  #isFailing = false

  constructor(components: Components) {
    this.#components = components
    this.#originMs = components.clock.monotonicMs() + FIRST_SAMPLE_MS
    this.#timer = components.clock.after(FIRST_SAMPLE_MS, () => this.#onTimer())
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#timer.cancel()
    await this.#sampling
  }

  /** Aims at whole minutes since the first sample, so that late timers do not add up to a gap. */
  #onTimer(): void {
    const { clock } = this.#components
    const elapsedMs = clock.monotonicMs() - this.#originMs
    const nextMs = (Math.round(elapsedMs / SAMPLE_INTERVAL_MS) + 1) * SAMPLE_INTERVAL_MS
    this.#timer = clock.after(nextMs - elapsedMs, () => this.#onTimer())
    this.#sampling ??= this.#sample().finally(() => {
      this.#sampling = undefined
    })
  }

  async #sample(): Promise<void> {
    const { local, log } = this.#components
    try {
      this.history.record(await local.read())
      this.#isFailing = false
    } catch (error) {
      if (!this.#isFailing) log.warn({ err: error }, 'could not sample resource usage')
      this.#isFailing = true
    }
  }
}
