/**
 * Tracks which of this node's containers use which volumes. The state is on disk, so it survives a
 * daemon crash. An exited container counts as a user until its task is deleted, because its
 * successor will need the data.
 */
import { existsSync } from 'node:fs'
import { mkdir, readdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { MountSpec } from '../store/specs/spec.ts'
import { readJsonFile, writeJsonFile } from '../base/json-file.ts'
import { TaskDirectories } from '../runtime/task-directory.ts'
import { isDiskFullError } from '../base/errors.ts'

/** The volumes that one task uses. */
interface UsageRecord {
  readonly names: readonly string[]
  /** Whether the task's container exists and needs the volumes mounted. */
  readonly isOpen: boolean
}

/** The named volumes among a task's mounts. */
export function namedVolumes(mounts: readonly MountSpec[] = []): readonly MountSpec[] {
  return mounts.filter(({ Type: type, Source: source = '' }) => type === 'volume' && source !== '')
}

/** Records the users of volumes in one file per task. */
export class VolumeUsers {
  readonly #directory: string
  readonly #tasks: TaskDirectories
  /** The directory of standalone containers. */
  readonly #containers: string

  constructor(directory: string, dataDirectory: string) {
    this.#directory = directory
    this.#tasks = new TaskDirectories(dataDirectory)
    this.#containers = join(dataDirectory, 'containers')
  }

  /**
   * Records a container as a user of the volumes. An existing record is kept, so that a restarted
   * daemon can safely repeat its claims in case some were lost in a power failure.
   */
  async claim(containerId: string, names: readonly string[]): Promise<void> {
    if ((await this.#read(containerId)) !== undefined) return
    await mkdir(this.#directory, { recursive: true, mode: 0o700 })
    await this.#write(containerId, { names, isOpen: false })
  }

  async open(taskId: string, names: readonly string[]): Promise<void> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 })
    await this.#write(taskId, { names, isOpen: true })
  }

  /** Records that the task's container is gone, and returns the names of its volumes. */
  async close(taskId: string): Promise<readonly string[]> {
    const usage = await this.#read(taskId)
    if (usage?.isOpen !== true) return []
    const closed = { ...usage, isOpen: false }
    await this.#write(taskId, closed).catch((error: unknown) => {
      if (!isDiskFullError(error)) throw error
      // Reuse the file's block. The new text is longer than the old one, so it replaces all of it.
      return writeFile(join(this.#directory, taskId), JSON.stringify(closed), { flag: 'r+' })
    })
    return usage.names
  }

  /** Returns the names of the volumes that containers currently need. */
  async activeVolumes(): Promise<ReadonlySet<string>> {
    const uses = await Promise.all((await this.#taskIds()).map((id) => this.#read(id)))
    return new Set(uses.flatMap((usage) => (usage?.isOpen === true ? usage.names : [])))
  }

  /** Returns the IDs of the containers that currently need any of the volumes. */
  async activeUsers(names: readonly string[]): Promise<readonly string[]> {
    const ids = await this.#taskIds()
    const uses = await Promise.all(ids.map((id) => this.#read(id)))
    return ids.filter((_, position) => {
      const usage = uses[position]
      return usage?.isOpen === true && usage.names.some((name) => names.includes(name))
    })
  }

  /** Returns a function that lists the IDs of the tasks that use a volume. */
  async buildLookup(): Promise<(name: string) => readonly string[]> {
    const matchers = new Map<string, (name: string) => boolean>()
    const { records } = await this.#tasks.list()
    for (const { task } of records) {
      const sources = namedVolumes(task.spec.ContainerSpec.Mounts).map(({ Source = '' }) => Source)
      matchers.set(task.id, (name) => sources.some((source) => mayMatch(source, name)))
    }
    for (const id of await this.#taskIds()) {
      const usage = await this.#read(id)
      if (usage !== undefined) matchers.set(id, (name) => usage.names.includes(name))
    }
    return (name) => [...matchers].filter(([, uses]) => uses(name)).map(([id]) => id)
  }

  /**
   * Lists the IDs of the tasks and standalone containers whose directory still exists, and deletes
   * the usage records of all others.
   */
  async #taskIds(): Promise<readonly string[]> {
    if (!existsSync(this.#directory)) return []
    const present: string[] = []
    for (const id of await readdir(this.#directory)) {
      // Skip the temporary file of an atomic write.
      if (id.includes('.')) continue
      if (existsSync(this.#tasks.path(id)) || existsSync(join(this.#containers, id)))
        present.push(id)
      else await rm(join(this.#directory, id), { force: true })
    }
    return present
  }

  async #read(taskId: string): Promise<UsageRecord | undefined> {
    // The cast is safe because only this module writes the file.
    return (await readJsonFile(join(this.#directory, taskId))) as UsageRecord | undefined
  }

  #write(taskId: string, usage: UsageRecord): Promise<void> {
    return writeJsonFile(join(this.#directory, taskId), usage)
  }
}

/**
 * Whether the mount source `source` could refer to the volume `name`. Until a task is prepared, its
 * volume names may still be templates, like `db-{{.Task.Slot}}`.
 */
function mayMatch(source: string, name: string): boolean {
  const [prefix = '', ...rest] = source.split('{{')
  return rest.length === 0 ? name === source : name.startsWith(prefix)
}
