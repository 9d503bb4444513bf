/**
 * Lets inbound handshakes start one at a time, each in its own iteration of the event loop. After a
 * power cut, hundreds of nodes dial a manager at once. Handling them all together would stall the
 * manager for seconds, and its peers would drop their links and dial again. The slower the machine,
 * the longer its iterations take and the fewer handshakes it starts.
 *
 * A limit on unfinished handshakes would not do, because a few silent connections could use it up.
 * The host's limit on pending connections bounds the queue.
 */
import type { Clock } from '../../base/clock.ts'
import { Semaphore } from '../../base/semaphore.ts'

const HANDSHAKE_GAP_MS = 5

export class HandshakePacer {
  readonly #clock: Clock
  readonly #gate = new Semaphore(1)

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Waits in the queue, and returns whether the handshake should still go ahead. */
  async admit(isOpen: () => boolean): Promise<boolean> {
    const slot = await this.#gate.take()
    const isAdmitted = slot.granted && isOpen()
    if (isAdmitted) this.#clock.after(HANDSHAKE_GAP_MS, () => slot[Symbol.dispose]())
    else slot[Symbol.dispose]()
    return isAdmitted
  }

  close(): void {
    this.#gate.close()
  }
}
