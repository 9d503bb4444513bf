/**
 * Releases before 0.2.0 wrote environments of services in clear text into every node's log. When
 * the swarm has sealed them (`seal-clear-text.ts`), each node erases the older history from its
 * disk. A marker file records that this is still pending, so that it survives a crash; `skein
 * doctor` reads it.
 */
import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { writeFileDurably } from '../../base/durable-file.ts'
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { StoreView } from '../../store/view.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { SwarmRaft } from '../swarm-raft.ts'

/** In the swarm's directory: clear text may be left on this disk. */
export const CLEAR_TEXT_FILE = 'clear-text'

/** Pause before history that a transfer needed is erased after all. */
const RETRY_MS = 5_000

interface Components {
  readonly store: StoreView
  readonly raft: Pick<SwarmRaft, 'eraseHistory'>
  readonly clock: Clock
  readonly log: Logger
}

/** Follows the cluster object until nothing is left. */
export class ClearText {
  readonly #components: Components
  readonly #path: string
  readonly #stop = new AbortController()
  readonly #undo: () => void
  readonly #task: LatestTask<'note' | 'erase'>
  #wish: 'note' | 'erase' | undefined
  /** The file is there, or is being written. */
  #isNoted: boolean

  constructor(components: Components, directory: string) {
    this.#components = components
    this.#path = join(directory, CLEAR_TEXT_FILE)
    this.#isNoted = existsSync(this.#path)
    this.#task = new LatestTask(
      (wish: 'note' | 'erase') => (wish === 'note' ? this.#note() : this.#erase()),
      (error) => {
        if (this.#stop.signal.aborted) return
        components.log.error({ err: errorText(error) }, 'could not erase clear text from the disk')
      },
    )
    this.#undo = components.store.onCommit(() => this.#follow())
    this.#follow()
  }

  async stop(): Promise<void> {
    this.#undo()
    this.#stop.abort(new SwarmError('SHUTTING_DOWN', 'clear text: node is stopping'))
    await this.#task.settled()
  }

  #follow(): void {
    const cluster = this.#components.store.cluster()
    if (cluster === undefined) return
    const wish = cluster.clearUntil === undefined ? 'note' : 'erase'
    if (wish === this.#wish) return
    this.#wish = wish
    if (wish === 'note') this.#isNoted = true
    if (this.#isNoted) this.#task.request(wish)
  }

  async #note(): Promise<void> {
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
    log.info({}, 'environments in clear text are erased from this disk')
  }
}
