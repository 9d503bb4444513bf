/**
 * Saves and restores volumes as tar archives, for `volume backup` and `restore`.
 *
 * Containers are paused only while their files are copied to this node's disk, so that a client on
 * a slow link cannot hold up a service. The copy is an unlinked file, so it does not outlive this
 * process.
 */
import { stat, type FileHandle } from 'node:fs/promises'
import { mountedStorageError, type VolumeStore } from '../volumes/volume-store.ts'
import { diskUsage } from '../host/disk-space.ts'
import type { DiskSpace } from '../host/reclaimer.ts'
import { openUnlinkedFile } from '../host/files/unlinked-file.ts'
import { SwarmError, ignoreErrno } from '../base/errors.ts'
import { isExternalVolume, type Volume, type VolumeFiles } from '../store/specs/local-volume.ts'
import type { EditResult, EditState, FileEdit } from '../store/specs/local-volume.ts'
import { replacedFilesPath } from '../volumes/volume-directories.ts'
import { decompress } from '../image/archives/decompression.ts'
import type { NodeContainerOperations } from './container-operations.ts'
import { VolumePauses, type VolumePauseComponents } from './volume-pauses.ts'

interface VolumeFilesComponents extends VolumePauseComponents {
  readonly volumes: Pick<
    VolumeStore,
    'find' | 'users' | 'spaceUsedBy' | 'replace' | 'copies' | 'exclusively' | 'identities'
  >
  readonly operations: Pick<NodeContainerOperations, 'pauseTemporarily' | 'isPausedByUser'>
  readonly diskSpace: DiskSpace
}

/** Reads and replaces the files of this node's volumes. */
export class NodeVolumeFiles implements VolumeFiles {
  readonly #components: VolumeFilesComponents
  readonly #dataDirectory: string
  readonly #pauses: VolumePauses

  constructor(components: VolumeFilesComponents, dataDirectory: string) {
    this.#components = components
    this.#dataDirectory = dataDirectory
    this.#pauses = new VolumePauses(components, 'backup')
  }

  async read(
    name: string,
    { pause, signal }: Parameters<VolumeFiles['read']>[1],
  ): Promise<AsyncIterable<Uint8Array>> {
    const volume = await this.#localVolume(name)
    const users = pause ? await this.#pauses.runningUsers([name]) : []
    // Load the code before any container is paused.
    const { packVolumeFiles } = await import('./volume-tar-out.ts')
    const files = withCheckedEnd(volume, packVolumeFiles(volume.mountpoint))
    const { operations } = this.#components
    const paused = await Promise.all(users.map((container) => operations.isPausedByUser(container)))
    return paused.every(Boolean) ? files : await this.#copyWhilePaused(volume, { files, signal })
  }

  async replace(
    name: string,
    archive: AsyncIterable<Uint8Array>,
    options?: { readonly mustBeNew: boolean },
  ): Promise<readonly string[]> {
    const { unpackVolumeFiles } = await import('./volume-tar-in.ts')
    const { sizeBytes: maxOutputBytes } = diskUsage(this.#dataDirectory)
    const advice = ", which is the size of the node's disk"
    const tar = decompress(archive, { subject: `volume ${name}`, maxOutputBytes, advice })
    let warnings: readonly string[] = []
    const fill = async (directory: string): Promise<void> => {
      warnings = await unpackVolumeFiles(directory, this.#makingSpace(name, tar))
    }
    await this.#components.volumes.replace(name, fill, options)
    return warnings
  }

  async edit(name: string, edits: readonly FileEdit[]): Promise<EditResult> {
    const { volumes } = this.#components
    const { editFile } = await import('./volume-edits.ts')
    return await volumes.exclusively([name], async () => {
      const volume = await this.#localVolume(name)
      if (edits.some(({ Content }) => Content !== undefined))
        await volumes.identities.beforeWrite(name, 'changed')
      const states: EditState[] = []
      for (const edit of edits) states.push(await editFile(volume, edit))
      return { States: states, ReplacedDirectory: replacedFilesPath(volume) }
    })
  }

  async #localVolume(name: string): Promise<Volume> {
    await this.#components.volumes.copies.beforeRead(name)
    const volume = await this.#components.volumes.find(name)
    if (volume === undefined) throw new SwarmError('NOT_FOUND', `get ${name}: no such volume`)
    if (isExternalVolume(volume.options)) throw mountedStorageError(name)
    return volume
  }

  /** @yields each chunk once the disk has space for it */
  async *#makingSpace(name: string, tar: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const chunk of tar) {
      if (chunk.length > (await this.#components.diskSpace.reclaim(chunk.length))) {
        const message = `volume ${name}: the node's disk is full; free some space there`
        throw new SwarmError('RESOURCE_EXHAUSTED', message)
      }
      yield chunk
    }
  }

  async #copyWhilePaused(
    volume: Volume,
    { files, signal }: { readonly files: AsyncIterable<Uint8Array>; readonly signal: AbortSignal },
  ): Promise<AsyncIterable<Uint8Array>> {
    const needed = await this.#components.volumes.spaceUsedBy(volume)
    if (needed > (await this.#components.diskSpace.reclaim(needed, { signal }))) {
      const problem = `volume ${volume.name}: not enough disk space for a temporary copy`
      const hint = 'stop the containers that use it, or use --no-pause'
      throw new SwarmError('STORAGE_FULL', `${problem}; ${hint}`)
    }
    const copy = await openUnlinkedFile(this.#dataDirectory)
    try {
      await this.#pauses.whilePaused([volume.name], async () => {
        for await (const chunk of files) {
          signal.throwIfAborted()
          await copy.writeFile(chunk)
        }
      })
      return readBack(copy)
    } catch (error) {
      await copy.close()
      throw error
    }
  }
}

/**
 * @yields the volume's archive
 * @throws ABORTED if a restore or a removal deleted the files that were being read
 */
async function* withCheckedEnd(
  { name, mountpoint }: Volume,
  archive: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  const before = await inodeOf(mountpoint)
  // The last chunk is the end marker. It is held back so that a failed backup cannot be restored.
  let last: Uint8Array | undefined
  for await (const chunk of archive) {
    if (last !== undefined) yield last
    last = chunk
  }
  if ((await inodeOf(mountpoint)) !== before) {
    const message = `volume ${name} was restored or removed during the backup; try again`
    throw new SwarmError('ABORTED', message)
  }
  if (last !== undefined) yield last
}

/** Returns the directory's inode number, or undefined if the directory no longer exists. */
async function inodeOf(directory: string): Promise<number | undefined> {
  return (await stat(directory).catch(ignoreErrno('ENOENT')))?.ino
}

async function* readBack(file: FileHandle): AsyncGenerator<Uint8Array> {
  yield* file.createReadStream({ start: 0 }) as AsyncIterable<Buffer>
}
