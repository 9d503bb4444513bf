/** What happens to the parts of an image on their way, in Docker's words. */
import type { Clock } from '../../base/clock.ts'
import { digestHex } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import type { OnStep } from '../ports.ts'

/** Milliseconds between two counts of bytes of one layer. */
const COUNT_INTERVAL_MS = 100
const ID_DIGITS = 12

/** Tells the steps of one layer. */
export class LayerSteps {
  readonly #clock: Clock
  readonly #onStep: OnStep
  /** The first digits of its digest. */
  readonly id: string
  #toldMs = -Infinity

  constructor(clock: Clock, onStep: OnStep, digest: Digest) {
    this.#clock = clock
    this.#onStep = onStep
    this.id = digestHex(digest).slice(0, ID_DIGITS)
  }

  say(status: string): void {
    this.#onStep({ status, id: this.id })
  }

  /** Left out when the last count is recent. */
  count(status: string, current: number, total: number): void {
    const nowMs = this.#clock.monotonicMs()
    if (nowMs - this.#toldMs < COUNT_INTERVAL_MS && current < total) return
    this.#toldMs = nowMs
    this.#onStep({ status, id: this.id, progress: { current, total } })
  }
}
