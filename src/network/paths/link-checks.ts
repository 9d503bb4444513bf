/**
 * Limits how quickly silent tunnels make this node open mesh links. On an overloaded host, all of a
 * new node's tunnels are silent for a while, and a handshake with every peer would add to the load.
 */
import type { Clock, Timer } from '../../base/clock.ts'

/** At most this many checks start per `BATCH_MS`. */
const BATCH_SIZE = 4
const BATCH_MS = 4_000

export class LinkChecks {
  readonly #clock: Pick<Clock, 'after'>
  readonly #check: (nodeId: string) => void
  readonly #waiting = new Set<string>()
  #started = 0
  #timer: Timer | undefined

  constructor(clock: Pick<Clock, 'after'>, check: (nodeId: string) => void) {
    this.#clock = clock
    this.#check = check
  }

  /** Checks the link to a node, now or when its turn comes. */
  request(nodeId: string): void {
    this.#waiting.add(nodeId)
    this.#startWaiting()
  }

  cancel(nodeId: string): void {
    this.#waiting.delete(nodeId)
  }

  close(): void {
    this.#waiting.clear()
    this.#timer?.cancel()
  }

  #startWaiting(): void {
    for (const nodeId of this.#waiting) {
      if (this.#started >= BATCH_SIZE) return
      this.#started += 1
      this.#waiting.delete(nodeId)
      this.#timer ??= this.#clock.after(BATCH_MS, () => {
        this.#timer = undefined
        this.#started = 0
        this.#startWaiting()
      })
      this.#check(nodeId)
    }
  }
}
