/**
 * Tracks why a container is paused: because a user paused it, because backups are reading its
 * volumes, or both. It resumes only when no reason is left. Commits and copies count as backups.
 *
 * While backups are the only reason, the container's directory holds a marker file, which is
 * written before the container is frozen and removed after it is thawed. When the daemon starts, it
 * resumes every container that has a marker. The marker is not synced to disk, since no container
 * stays frozen through a power cut.
 *
 * Such a pause also has a deadline in the keeper, which resumes the container if the daemon hangs
 * or dies. A working daemon keeps postponing it, so the pause may last for any time.
 */
import { existsSync } from 'node:fs'
import { readdir, rm, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import type { Clock, Timer } from '../base/clock.ts'
import type { Keeper } from '../host/keeper/keeper.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { SerialQueues } from '../base/serial-queue.ts'

const MARKER_FILE = 'paused-for-backup'

/** How long a container stays paused after the daemon has last renewed the pause. */
export const PAUSE_DEADLINE_MS = 30_000
export const PAUSE_RENEWAL_MS = 5_000

interface Components {
  /** The boot clock. */
  readonly clock: Clock
  readonly runtimes: Pick<Runtimes, 'setFrozen' | 'isFrozen' | 'require'>
  readonly keeper?: Pick<Keeper, 'setThaw' | 'clearThaw'> | undefined
  readonly log: Logger
}

export interface TemporaryPause extends AsyncDisposable {
  /** Whether the container has been frozen without a break. If not, discard what was read. */
  isIntact(): Promise<boolean>
}

/** The backups that are keeping one container paused. */
interface Backups {
  count: number
  /** How often the container was frozen for them. It is more than once if it ran in between. */
  freezes: number
  renewal?: Timer
}

/** Called when a container is actually frozen or thawed. */
export type PauseListener = (isFrozen: boolean) => void

/** Pauses and resumes containers, which are identified by their directories. */
export class ContainerPauses {
  readonly #components: Components
  readonly #queues = new SerialQueues()
  /** An entry is removed when its count reaches 0. */
  readonly #backups = new Map<string, Backups>()

  private constructor(components: Components) {
    this.#components = components
  }

  /** Resumes the containers that an earlier daemon had paused for a backup. */
  static async open(components: Components, dataDirectory: string): Promise<ContainerPauses> {
    const pauses = new ContainerPauses(components)
    for (const kind of ['tasks', 'containers']) {
      const parent = join(dataDirectory, kind)
      for (const id of existsSync(parent) ? await readdir(parent) : []) {
        try {
          await pauses.#thawIfMarked(join(parent, id))
        } catch (error) {
          const fields = { container: id, err: error }
          components.log.error(fields, 'cannot resume a container that a backup had paused')
        }
      }
    }
    return pauses
  }

  /** Pauses a container for a user. Returns false if a user has already paused it. */
  pause(directory: string, onChange?: PauseListener): Promise<boolean> {
    return this.#queues.run(directory, async () => {
      if (await this.#isPausedByUser(directory)) return false
      this.#components.keeper?.clearThaw(basename(directory))
      if (!(await this.#components.runtimes.isFrozen(directory)))
        await this.#freeze(directory, onChange)
      await rm(markerPath(directory), { force: true })
      return true
    })
  }

  /**
   * Unpauses a container for a user. Returns false if it is not paused. During a backup, this ends
   * only the user's pause, and the container resumes when the backup is done.
   * @throws FAILED_PRECONDITION if only a backup has paused it
   */
  unpause(directory: string, onChange?: PauseListener): Promise<boolean> {
    return this.#queues.run(directory, async () => {
      if (!(await this.#components.runtimes.isFrozen(directory))) return false
      if (!this.#backups.has(directory)) await this.#thaw(directory, onChange)
      else if (existsSync(markerPath(directory))) throw pausedForBackupError(directory)
      else await this.#markTemporary(directory)
      return true
    })
  }

  isPausedByUser(directory: string): Promise<boolean> {
    return this.#queues.run(directory, () => this.#isPausedByUser(directory))
  }

  /** Keeps a container paused for a backup until the result is disposed of. */
  async pauseTemporarily(directory: string, onChange?: PauseListener): Promise<TemporaryPause> {
    const { runtimes } = this.#components
    const release = (): Promise<void> =>
      this.#queues.run(directory, () => this.#release(directory, onChange))
    try {
      return await this.#queues.run(directory, async () => {
        const backups = this.#backups.get(directory) ?? { count: 0, freezes: 0 }
        this.#backups.set(directory, backups)
        backups.count += 1
        if (!(await runtimes.isFrozen(directory))) {
          await this.#markTemporary(directory)
          await this.#freeze(directory, onChange)
        }
        const { freezes } = backups
        const isIntact = async (): Promise<boolean> =>
          (await runtimes.isFrozen(directory)) && backups.freezes === freezes
        return { isIntact, [Symbol.asyncDispose]: release }
      })
    } catch (error) {
      await release()
      throw error
    }
  }

  async #freeze(directory: string, onChange?: PauseListener): Promise<void> {
    const backups = this.#backups.get(directory)
    if (backups !== undefined) backups.freezes += 1
    await this.#components.runtimes.setFrozen(directory, true)
    onChange?.(true)
  }

  async #markTemporary(directory: string): Promise<void> {
    await writeFile(markerPath(directory), '')
    await this.#renewDeadline(directory)
  }

  /** Does nothing once the pause has ended, or has become a user's. */
  async #renewDeadline(directory: string): Promise<void> {
    const { clock, keeper, runtimes, log } = this.#components
    const backups = this.#backups.get(directory)
    if (keeper === undefined || backups === undefined || !existsSync(markerPath(directory))) return
    const thaw = await (await runtimes.require(directory, 'pause')).howToThaw(directory)
    if (thaw === undefined) return
    await keeper.setThaw(basename(directory), clock.monotonicMs() + PAUSE_DEADLINE_MS, thaw)
    backups.renewal?.cancel()
    backups.renewal = clock.after(PAUSE_RENEWAL_MS, () => {
      this.#queues
        .run(directory, () => this.#renewDeadline(directory))
        .catch((err: unknown) => log.warn({ err, directory }, 'cannot extend a pause'))
    })
  }

  async #release(directory: string, onChange?: PauseListener): Promise<void> {
    const backups = this.#backups.get(directory)
    if (backups !== undefined && --backups.count > 0) return
    backups?.renewal?.cancel()
    this.#backups.delete(directory)
    await this.#thawIfMarked(directory, onChange)
  }

  async #isPausedByUser(directory: string): Promise<boolean> {
    return (
      (await this.#components.runtimes.isFrozen(directory)) && !existsSync(markerPath(directory))
    )
  }

  async #thawIfMarked(directory: string, onChange?: PauseListener): Promise<void> {
    if (existsSync(markerPath(directory))) await this.#thaw(directory, onChange)
  }

  async #thaw(directory: string, onChange?: PauseListener): Promise<void> {
    try {
      await this.#components.runtimes.setFrozen(directory, false)
      onChange?.(false)
    } catch (error) {
      // A container that has exited, or that cannot be paused on this node, is not frozen.
      if (!isSwarmError(error, 'FAILED_PRECONDITION', 'UNAVAILABLE')) throw error
    }
    this.#components.keeper?.clearThaw(basename(directory))
    await rm(markerPath(directory), { force: true })
  }
}

function markerPath(directory: string): string {
  return join(directory, MARKER_FILE)
}

function pausedForBackupError(directory: string): SwarmError {
  const reason =
    'a commit or a volume backup or copy has paused it; it resumes when that is done or cancelled'
  return new SwarmError('FAILED_PRECONDITION', `container ${basename(directory)}: ${reason}`)
}
