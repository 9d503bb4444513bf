/**
 * Tracks why a container is paused: because a user paused it, because backups are reading its
 * volumes, or both. It resumes only when no reason is left. Commits and copies count as backups.
 *
 * While backups are the only reason, the container's directory holds a marker file, which is
 * written before the container is frozen and removed after it is thawed. When the daemon starts, it
 * resumes every container that has a marker. The marker is not synced to disk, since no container
 * stays frozen through a power cut.
 */
import { existsSync } from 'node:fs'
import { readdir, rm, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { SerialQueues } from '../base/serial-queue.ts'

const MARKER_FILE = 'paused-for-backup'

interface Components {
  readonly runtimes: Pick<Runtimes, 'setFrozen' | 'isFrozen'>
  readonly log: Logger
}

/** Called when a container is actually frozen or thawed. */
export type PauseListener = (isFrozen: boolean) => void

/** Pauses and resumes containers, which are identified by their directories. */
export class ContainerPauses {
  readonly #components: Components
  readonly #queues = new SerialQueues()
  /**
   * Number of backups that are keeping each container paused. Entries are removed when they reach
   * 0.
   */
  readonly #backupCounts = new Map<string, number>()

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
      await this.#components.runtimes.setFrozen(directory, true)
      if (!this.#backupCounts.has(directory)) onChange?.(true)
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
      if (!this.#backupCounts.has(directory)) await this.#thaw(directory, onChange)
      else if (existsSync(markerPath(directory))) throw pausedForBackupError(directory)
      else await writeFile(markerPath(directory), '')
      return true
    })
  }

  isPausedByUser(directory: string): Promise<boolean> {
    return this.#queues.run(directory, () => this.#isPausedByUser(directory))
  }

  /** Keeps a container paused for a backup until the result is disposed of. */
  async pauseTemporarily(directory: string, onChange?: PauseListener): Promise<AsyncDisposable> {
    const release = (): Promise<void> =>
      this.#queues.run(directory, () => this.#release(directory, onChange))
    try {
      await this.#queues.run(directory, async () => {
        this.#backupCounts.set(directory, (this.#backupCounts.get(directory) ?? 0) + 1)
        if (await this.#components.runtimes.isFrozen(directory)) return
        await writeFile(markerPath(directory), '')
        await this.#components.runtimes.setFrozen(directory, true)
        onChange?.(true)
      })
    } catch (error) {
      await release()
      throw error
    }
    return { [Symbol.asyncDispose]: release }
  }

  async #release(directory: string, onChange?: PauseListener): Promise<void> {
    const remaining = (this.#backupCounts.get(directory) ?? 1) - 1
    if (remaining > 0) {
      this.#backupCounts.set(directory, remaining)
      return
    }
    this.#backupCounts.delete(directory)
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
