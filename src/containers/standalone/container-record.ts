/**
 * The on-disk records of standalone containers. They are the source of truth, as
 * `task-directory.ts` is for tasks.
 *
 * ```
 * <data>/containers/<id>/
 *   container.json   the container's definition
 *   state.json       its last run and how it ended
 *   upper, root      its files (oci/overlay.ts); the rest is described in task-files.ts
 * ```
 * Both records are synced to disk, because no replica could restore them. A directory without a
 * `container.json` belongs to a container whose creation or removal was interrupted.
 */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { damagedFileError, setAside } from '../../base/damaged-file.ts'
import type { Logger } from '../../base/log.ts'
import { makeDirectoryDurably, removeDurably } from '../../host/files/durable-directory.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import type { ContainerCreateRequest, ImageDefaults } from '../../runtime/standalone-container.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { CONTAINER_FILE } from '../../runtime/shared/task-cleanup.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import { encodeJson, isRecord } from '../../base/json.ts'

/** The record format version. Records of any other version are not read. */
const RECORD_VERSION = 1

const DEFINITION_REMEDY =
  'restore it from a backup, or save the files that you need from its directory and delete it, ' +
  'which makes the daemon remove the container but not its volumes'

/** A container as the user created it. */
export interface ContainerDefinition {
  /** 64 hexadecimal digits. */
  readonly id: string
  readonly name: string
  /** An RFC 3339 timestamp. */
  readonly createdAt: string
  /** The create request, with a source filled in for every mount. It is stored as `wish`. */
  readonly request: ContainerCreateRequest
  /** A reference that still finds the image if its tag is moved later. */
  readonly image: string
  /** The Docker image ID. */
  readonly imageId: string
  readonly defaults: ImageDefaults
  /** The command line, with the image's defaults applied. */
  readonly command: readonly string[]
  /**
   * Names of the anonymous volumes that were created for the container and can be removed with it.
   */
  readonly ownVolumes: readonly string[]
  /** The paths that the rule `bind-mounts` allowed when a user last started the container. */
  readonly allowedPaths?: readonly string[] | undefined
}

/** The container's runtime state. */
export interface ContainerState {
  /** The last run, as `task-runner.ts` records it. Undefined if the container was never started. */
  readonly run?: TaskRecord
  readonly startedAt?: string
  readonly finishedAt?: string
  readonly restartCount: number
  /** The restart delay before the last run, or 0 if a user started it. */
  readonly delayMs: number
  /** True if a user stopped the container, so its restart policy does not apply. */
  readonly isStopped: boolean
  readonly isOutOfMemory: boolean
  /** The exit code of the last run, or 0 until it exits. */
  readonly exitCode: number
  /** The ID of the boot during which this state was written. */
  readonly bootId: string
}

/** A container as read from disk. */
interface StoredContainer {
  readonly definition: ContainerDefinition
  /** Undefined if no state was ever saved, or if it was damaged. */
  readonly state: ContainerState | undefined
}

/** Reads and writes the directories of all standalone containers. */
export class ContainerDirectories {
  readonly #root: string

  constructor(dataDirectory: string) {
    this.#root = join(dataDirectory, 'containers')
  }

  path(id: string): string {
    return join(this.#root, id)
  }

  /** Writes the definition of a new container, or replaces that of an existing one. */
  async writeDefinition({ request, ...definition }: ContainerDefinition): Promise<void> {
    const directory = this.path(definition.id)
    await makeDirectoryDurably(directory, 0o700)
    const record = { version: RECORD_VERSION, ...definition, wish: request }
    await writeRecord(join(directory, CONTAINER_FILE), record)
  }

  async writeState(id: string, state: ContainerState): Promise<void> {
    await writeRecord(join(this.path(id), 'state.json'), state)
  }

  /** Durably removes the definition, so the container stays removed even if the daemon crashes. */
  async removeDefinition(id: string): Promise<void> {
    await removeDurably(join(this.path(id), CONTAINER_FILE))
  }

  /**
   * Reads all containers from disk. `unreadable` lists the directories that have no valid
   * definition.
   */
  async list(): Promise<{
    readonly found: readonly StoredContainer[]
    readonly unreadable: readonly string[]
  }> {
    const found: StoredContainer[] = []
    const unreadable: string[] = []
    const ids = existsSync(this.#root) ? await readdir(this.#root) : []
    for (const id of ids) {
      const definition = decodeDefinition(await readJsonFile(join(this.path(id), CONTAINER_FILE)))
      const state = await readJsonFile(join(this.path(id), 'state.json'))
      // Only this module writes these files, so the state needs no validation.
      if (definition?.id !== id) unreadable.push(id)
      else found.push({ definition, state: state as ContainerState | undefined })
    }
    return { found, unreadable }
  }

  /**
   * Like {@link list}, but deals with damage, so the unreadable directories are safe to delete.
   * @throws STORAGE_CORRUPT if a definition is damaged
   */
  async recover(log: Logger): ReturnType<ContainerDirectories['list']> {
    const { found, unreadable } = await this.list()
    const damaged = unreadable.map((id) => join(this.path(id), CONTAINER_FILE)).find(existsSync)
    if (damaged !== undefined) throw damagedFileError(damaged, DEFINITION_REMEDY)
    for (const { definition, state } of found) {
      const effect = `the container counts as never started; run: skein start ${definition.name}`
      if (state === undefined)
        await setAside(log, join(this.path(definition.id), 'state.json'), effect)
    }
    return { found, unreadable }
  }
}

function writeRecord(path: string, record: object): Promise<void> {
  return writeFileDurably(path, encodeJson(record))
}

function decodeDefinition(value: unknown): ContainerDefinition | undefined {
  if (!isRecord(value) || value['version'] !== RECORD_VERSION) return undefined
  const { wish: request, ...rest } = value
  return 'id' in rest && request !== undefined
    ? ({ ...rest, request } as ContainerDefinition)
    : undefined
}
