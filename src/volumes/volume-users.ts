/**
 * Which containers of this node use which volumes, read from disk, so that it is known after any
 * end of the daemon. A container that has ended uses its volumes until its task is forgotten: its
 * successor will want what is in them.
 */
import { existsSync } from 'node:fs'
import { mkdir, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { MountSpec } from '../store/specs/spec.ts'
import { readJsonFile, writeJsonFile } from '../base/json-file.ts'
import { TaskDirectories } from '../runtime/task-directory.ts'

/** What a task has of volumes. */
interface Use {
  readonly names: readonly string[]
  /** Whether its container is there, and needs them mounted. */
  readonly isOpen: boolean
}

/** The named volumes among a task's mounts. */
export function namedVolumes(mounts: readonly MountSpec[] = []): readonly MountSpec[] {
  return mounts.filter(({ Type: type, Source: source = '' }) => type === 'volume' && source !== '')
}

/** The users of volumes, a file for each task. */
export class VolumeUsers {
  readonly #directory: string
  readonly #tasks: TaskDirectories
  /** Where those of this node alone are. */
  readonly #containers: string

  constructor(directory: string, dataDirectory: string) {
    this.#directory = directory
    this.#tasks = new TaskDirectories(dataDirectory)
    this.#containers = join(dataDirectory, 'containers')
  }

  /** Keeps an existing record, so that a new daemon can repeat claims that a power cut lost. */
  async claim(containerId: string, names: readonly string[]): Promise<void> {
    if ((await this.#read(containerId)) !== undefined) return
    await mkdir(this.#directory, { recursive: true, mode: 0o700 })
    await this.#write(containerId, { names, isOpen: false })
  }

  async open(taskId: string, names: readonly string[]): Promise<void> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 })
    await this.#write(taskId, { names, isOpen: true })
  }

  /** Its container is gone. Returns the names of its volumes. */
  async close(taskId: string): Promise<readonly string[]> {
    const use = await this.#read(taskId)
    if (use?.isOpen !== true) return []
    await this.#write(taskId, { ...use, isOpen: false })
    return use.names
  }

  /** Names of volumes that containers need now. */
  async opened(): Promise<ReadonlySet<string>> {
    const uses = await Promise.all((await this.#taskIds()).map((id) => this.#read(id)))
    return new Set(uses.flatMap((use) => (use?.isOpen === true ? use.names : [])))
  }

  /** Gives the ids of the tasks that use a volume. */
  async all(): Promise<(name: string) => readonly string[]> {
    const known = new Map<string, (name: string) => boolean>()
    const { records } = await this.#tasks.list()
    for (const { task } of records) {
      const sources = namedVolumes(task.spec.ContainerSpec.Mounts).map(({ Source = '' }) => Source)
      known.set(task.id, (name) => sources.some((source) => mayBe(source, name)))
    }
    for (const id of await this.#taskIds()) {
      const use = await this.#read(id)
      if (use !== undefined) known.set(id, (name) => use.names.includes(name))
    }
    return (name) => [...known].filter(([, uses]) => uses(name)).map(([id]) => id)
  }

  /** Those whose directory is there: a task and its use of volumes are over together. */
  async #taskIds(): Promise<readonly string[]> {
    if (!existsSync(this.#directory)) return []
    const present: string[] = []
    for (const id of await readdir(this.#directory)) {
      // A file that is being replaced.
      if (id.includes('.')) continue
      if (existsSync(this.#tasks.path(id)) || existsSync(join(this.#containers, id)))
        present.push(id)
      else await rm(join(this.#directory, id), { force: true })
    }
    return present
  }

  async #read(taskId: string): Promise<Use | undefined> {
    // Only this module writes the file.
    return (await readJsonFile(join(this.#directory, taskId))) as Use | undefined
  }

  #write(taskId: string, use: Use): Promise<void> {
    return writeJsonFile(join(this.#directory, taskId), use)
  }
}

/** Of a task that was not prepared yet, names still have their templates: `db-{{.Task.Slot}}`. */
function mayBe(source: string, name: string): boolean {
  const [beginning = '', ...rest] = source.split('{{')
  return rest.length === 0 ? name === source : name.startsWith(beginning)
}
