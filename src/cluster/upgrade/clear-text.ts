/**
 * Releases before 0.2.0 wrote services' environment variables to every node's log in clear text.
 * Once the swarm has sealed them (`seal-clear-text.ts`), each node erases the older history from
 * its disk. A marker file records that the erasure is pending, so that it still happens after a
 * crash. `skein doctor` reads the marker.
 */
import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { writeFileDurably } from '../../base/durable-file.ts'
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { StoreView } from '../../store/view.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { SwarmRaft } from '../swarm-raft.ts'

/** A marker in the swarm directory that means clear text may remain on this disk. */
export const CLEAR_TEXT_FILE = 'clear-text'

/** Delay before erasing is retried if a transfer was still using the history. */
const RETRY_MS = 5_000

interface Components {
  readonly store: StoreView
  readonly raft: Pick<SwarmRaft, 'eraseHistory'>
  readonly clock: Clock
  readonly log: Logger
}

/** Watches the cluster object and erases the history once the swarm has sealed everything. */
export class ClearTextEraser {
  readonly #components: Components
  readonly #path: string
  readonly #stop = new AbortController()
  readonly #unsubscribe: () => void
  readonly #task: LatestTask<'mark' | 'erase'>
  #desired: 'mark' | 'erase' | undefined
  /** Whether the marker file exists or is being written. */
  #isMarked: boolean

  constructor(components: Components, directory: string) {
    this.#components = components
    this.#path = join(directory, CLEAR_TEXT_FILE)
    this.#isMarked = existsSync(this.#path)
    this.#task = new LatestTask(
      (desired: 'mark' | 'erase') => (desired === 'mark' ? this.#writeMarker() : this.#erase()),
      (error) => {
        if (this.#stop.signal.aborted) return
        components.log.error({ err: error }, 'could not erase clear text from the disk')
      },
    )
    this.#unsubscribe = components.store.onCommit(() => this.#reconcile())
    this.#reconcile()
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    this.#stop.abort(new SwarmError('SHUTTING_DOWN', 'clear text: node is stopping'))
    await this.#task.settled()
  }

  #reconcile(): void {
    const cluster = this.#components.store.cluster()
    if (cluster === undefined) return
    const desired = cluster.clearUntil === undefined ? 'mark' : 'erase'
    if (desired === this.#desired) return
    this.#desired = desired
    if (desired === 'mark') this.#isMarked = true
    if (this.#isMarked) this.#task.request(desired)
  }

  async #writeMarker(): Promise<void> {
    await writeFileDurably(this.#path, new Uint8Array())
  }

  async #erase(): Promise<void> {
    const { raft, clock, log } = this.#components
    for (;;) {
      try {
        await raft.eraseHistory()
        break
      } catch (error) {
        if (!isSwarmError(error, 'UNAVAILABLE')) throw error
        await delay(clock, RETRY_MS, this.#stop.signal)
      }
    }
    await rm(this.#path, { force: true })
    log.info({}, 'erased clear-text environments from this disk')
  }
}
