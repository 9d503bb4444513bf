/**
 * Containers of this node alone on disk: the truth about them, as `task-directory.ts` is about
 * tasks.
 *
 * ```
 * <data>/containers/<id>/
 *   container.json   what a user made
 *   state.json       its last run and how that ended
 *   upper, root      its files (oci/overlay.ts); the rest is as in task-files.ts
 * ```
 * Both records are synced to disk, because no replica could restore them.
 * One without a readable `container.json` was not made to the end, or is on its way out.
 */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { makeDirectoryDurably, removeDurably } from '../../host/files/durable-directory.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import type { ContainerCreateRequest, ImageDefaults } from '../../runtime/standalone-container.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { CONTAINER_FILE } from '../../runtime/shared/kept-files.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'

/** Version of the record; another version is not read. */
const RECORD_VERSION = 1

/** What a user made. */
export interface ContainerDefinition {
  /** 64 hexadecimal digits. */
  readonly id: string
  readonly name: string
  /** RFC 3339 */
  readonly createdAt: string
  /** Its mounts all have names or paths. */
  readonly wish: ContainerCreateRequest
  /** By which the image is found whatever its name means later. */
  readonly image: string
  /** Docker's id of it. */
  readonly imageId: string
  readonly defaults: ImageDefaults
  /** With the image's defaults. */
  readonly command: readonly string[]
  /** Names of volumes that were made for it, and go with it. */
  readonly ownVolumes: readonly string[]
}

/** What became of it. */
export interface ContainerState {
  /** Its last run as `task-runner.ts` records it; absent: it was never started. */
  readonly run?: TaskRecord
  readonly startedAt?: string
  readonly finishedAt?: string
  readonly restartCount: number
  /** Milliseconds that its policy waited before the last run; 0: a user started it. */
  readonly delayMs: number
  /** A user ended it, so that its policy leaves it alone. */
  readonly isStopped: boolean
  readonly isOutOfMemory: boolean
  /** Of the last run; 0 before its end. */
  readonly exitCode: number
  /** The machine's boot in which this was written. */
  readonly bootId: string
}

/** A container as it is found on disk. */
interface FoundContainer {
  readonly definition: ContainerDefinition
  /** Undefined: nothing is known of its life, or that was lost with the power. */
  readonly state: ContainerState | undefined
}

/** All directories of containers. */
export class ContainerDirectories {
  readonly #root: string

  constructor(dataDirectory: string) {
    this.#root = join(dataDirectory, 'containers')
  }

  path(id: string): string {
    return join(this.#root, id)
  }

  /** Writes a new container, or another name or wish of one. */
  async define(definition: ContainerDefinition): Promise<void> {
    const directory = this.path(definition.id)
    await makeDirectoryDurably(directory, 0o700)
    await writeRecord(join(directory, CONTAINER_FILE), { version: RECORD_VERSION, ...definition })
  }

  async writeState(id: string, state: ContainerState): Promise<void> {
    await writeRecord(join(this.path(id), 'state.json'), state)
  }

  /** From here on it is forgotten, whatever happens to us. */
  async forget(id: string): Promise<void> {
    await removeDurably(join(this.path(id), CONTAINER_FILE))
  }

  /** `unreadable` are ids of directories that belong to no container. */
  async list(): Promise<{
    readonly found: readonly FoundContainer[]
    readonly unreadable: readonly string[]
  }> {
    const found: FoundContainer[] = []
    const unreadable: string[] = []
    const ids = existsSync(this.#root) ? await readdir(this.#root) : []
    for (const id of ids) {
      const definition = decode(await readJsonFile(join(this.path(id), CONTAINER_FILE)))
      const state = await readJsonFile(join(this.path(id), 'state.json'))
      // Only this module writes the files.
      if (definition?.id !== id) unreadable.push(id)
      else found.push({ definition, state: state as ContainerState | undefined })
    }
    return { found, unreadable }
  }
}

function writeRecord(path: string, record: object): Promise<void> {
  return writeFileDurably(path, Buffer.from(JSON.stringify(record)))
}

function decode(value: unknown): ContainerDefinition | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  if (!('version' in value) || value.version !== RECORD_VERSION) return undefined
  return 'id' in value && 'wish' in value ? (value as unknown as ContainerDefinition) : undefined
}
