/** Per-layer progress messages for pulls and pushes, in Docker's wording. */
import type { Clock } from '../../base/clock.ts'
import { digestHex, type Digest } from '../oci/digest.ts'
import type { ProgressHandler } from '../interfaces.ts'

/** Minimum interval between progress updates for one layer. */
const REPORT_INTERVAL_MS = 100
const ID_DIGITS = 12

/** Reports the progress of one layer. */
export class LayerProgress {
  readonly #clock: Clock
  readonly #onStep: ProgressHandler
  /** The first digits of the layer's digest. */
  readonly id: string
  #reportedMs = -Infinity

  constructor(clock: Clock, onStep: ProgressHandler, digest: Digest) {
    this.#clock = clock
    this.#onStep = onStep
    this.id = digestHex(digest).slice(0, ID_DIGITS)
  }

  report(status: string): void {
    this.#onStep({ status, id: this.id })
  }

  /** Reports a byte count. Updates are throttled, except for the final one. */
  reportBytes(status: string, current: number, total: number): void {
    const nowMs = this.#clock.monotonicMs()
    if (nowMs - this.#reportedMs < REPORT_INTERVAL_MS && current < total) return
    this.#reportedMs = nowMs
    this.#onStep({ status, id: this.id, progress: { current, total } })
  }
}
