/** Saves a standalone container's state, and catches up on a write that the disk has refused. */
import type { Timer } from '../../base/clock.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { ContainerDirectories, ContainerState } from './container-record.ts'

const RETRY_MS = 1_000

interface Components extends ClockAndLog {
  readonly directories: ContainerDirectories
}

export class StateSaver {
  readonly #components: Components
  readonly #id: string
  readonly #state: () => ContainerState
  readonly #writes = new SerialQueue()
  /** Set from a failure of `saveEventually` until a write succeeds. */
  #retry: Timer | undefined
  #isClosed = false

  constructor(components: Components, id: string, state: () => ContainerState) {
    this.#components = components
    this.#id = id
    this.#state = state
  }

  async save(): Promise<void> {
    await this.#writes.run(() => this.#components.directories.writeState(this.#id, this.#state()))
    this.#retry?.cancel()
    this.#retry = undefined
  }

  /** Retries in the background after a failure, so that a container can stop on a full disk. */
  async saveEventually(): Promise<void> {
    const { clock, log } = this.#components
    try {
      await this.save()
    } catch (error) {
      if (this.#retry === undefined)
        log.warn({ err: error, container: this.#id }, 'cannot save the state of a container yet')
      this.#retry?.cancel()
      if (!this.#isClosed) this.#retry = clock.after(RETRY_MS, () => void this.saveEventually())
    }
  }

  /** Stops retrying, and waits for the current write. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#retry?.cancel()
    await this.#writes.settled()
  }
}
