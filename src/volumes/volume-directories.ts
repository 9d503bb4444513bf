/**
 * Stores this node's named volumes in its data directory:
 *
 * ```
 *   volumes/NAME             the files, or the mount point of a volume with options
 *   volumes/.records/NAME    labels, encrypted options, creation time; missing if created by 0.1.0
 *   volumes/.users/TASK      the volumes that a task uses
 *   volumes/.removed/…       files that are being deleted
 *   volumes/.replaced/NAME   the files that `deploy --send` has replaced
 *   volumes/.restored/…      files that are being restored
 *   volumes/.copies/…        see `copy-state.ts`
 * ```
 *
 * A volume exists if its directory does. This module never accesses the mount point of a volume
 * with options, because a dead server would block the daemon.
 */
import { existsSync } from 'node:fs'
import { readdir, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Logger } from '../base/log.ts'
import { wallTimeText, type Clock } from '../base/clock.ts'
import { writeFileDurably } from '../base/durable-file.ts'
import { SwarmError, hasErrno, isSwarmError } from '../base/errors.ts'
import { readTextFile } from '../base/json-file.ts'
import { tryParseJson } from '../base/json.ts'
import {
  makeDirectoryDurably,
  removeDurably,
  renameDurably,
} from '../host/files/durable-directory.ts'
import { VOLUME_NAME, type Volume, type VolumeRequest } from '../store/specs/local-volume.ts'
import { isEmpty } from './identity-file.ts'
import { mountsIn } from './volume-mount.ts'
import { discardTree, type CleanUpComponents } from '../host/clean-ups.ts'

type VolumeRecord = Pick<Volume, 'createdAt' | 'labels'> & { readonly sealedOptions?: string }

/** Stands in for options that are lost. The volume cannot be mounted, but can be removed. */
function unreadableOptions(cause: string): NonNullable<Volume['options']> {
  return { type: 'none', device: `unreadable: ${cause}; remove and recreate the volume` }
}

export function replacedFilesPath({ name, mountpoint }: Volume): string {
  return join(dirname(mountpoint), '.replaced', name)
}

/** Encrypts options on disk, because they may contain passwords. */
export interface OptionsCipher {
  seal(text: string): Promise<string>
  /**
   * Returns undefined if this node does not have the key.
   * @throws STORAGE_CORRUPT
   */
  open(ciphertext: string): Promise<string | undefined>
}

interface Components extends CleanUpComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly seal: OptionsCipher
  readonly onCreate: (name: string) => void
}

export class VolumeDirectories {
  readonly root: string
  readonly #components: Components

  constructor(components: Components, root: string) {
    this.#components = components
    this.root = root
  }

  path(name: string): string {
    return join(this.root, name)
  }

  removedPath(name: string): string {
    return join(this.root, '.removed', name)
  }

  hasRecord(name: string): boolean {
    return existsSync(this.#recordPath(name))
  }

  /** Lists the volume names in order, without accessing the volumes themselves. */
  async names(): Promise<readonly string[]> {
    const entries = await readdir(this.root, { withFileTypes: true })
    return entries
      .filter((entry) => entry.isDirectory() || entry.isSymbolicLink())
      .map(({ name }) => name)
      .filter((name) => VOLUME_NAME.test(name))
      .toSorted()
  }

  async find(name: string): Promise<Volume | undefined> {
    return (await this.names()).includes(name) ? await this.read(name) : undefined
  }

  /** Reads a volume that {@link names} has listed. Returns undefined if it no longer exists. */
  async read(name: string): Promise<Volume | undefined> {
    const mountpoint = this.path(name)
    const path = this.#recordPath(name)
    const text = await readTextFile(path)
    // The cast is safe because only this module writes the file.
    const record = tryParseJson(text ?? '') as VolumeRecord | undefined
    if (record !== undefined) {
      const { sealedOptions: sealed, ...fields } = record
      const options = sealed === undefined ? {} : { options: await this.#decryptOptions(sealed) }
      return { name, mountpoint, ...fields, ...options }
    }
    try {
      if (text !== undefined && (await mayHaveOptions(mountpoint))) {
        const options = unreadableOptions(`file ${path} is damaged`)
        return { name, mountpoint, createdAt: wallTimeText((await stat(path)).mtimeMs), options }
      }
      if (text !== undefined) await this.#dropRecord(path)
      const { birthtimeMs } = await stat(mountpoint)
      return { name, mountpoint, createdAt: wallTimeText(birthtimeMs) }
    } catch (error) {
      if (hasErrno(error, 'ENOENT')) return undefined
      throw error
    }
  }

  /** Creates a volume that is empty, or that takes over the directory `files`. */
  async create(
    name: string,
    { labels, options = {} }: Pick<VolumeRequest, 'labels' | 'options'>,
    files?: string,
  ): Promise<Volume> {
    const { clock, seal, onCreate } = this.#components
    const createdAt = wallTimeText(clock.wallMs())
    const fields = { createdAt, ...(labels === undefined ? {} : { labels }) }
    const hasOptions = Object.keys(options).length > 0
    const record: VolumeRecord = hasOptions
      ? { ...fields, sealedOptions: await seal.seal(JSON.stringify(options)) }
      : fields
    await makeDirectoryDurably(join(this.root, '.records'), 0o700)
    await writeFileDurably(this.#recordPath(name), Buffer.from(JSON.stringify(record)))
    if (files === undefined) await makeDirectoryDurably(this.path(name), 0o755)
    else await renameDurably(files, this.path(name))
    onCreate(name)
    return { name, mountpoint: this.path(name), ...fields, ...(hasOptions ? { options } : {}) }
  }

  /** Creates or replaces the record of a volume whose directory exists. */
  async saveRecord(name: string, labels: Volume['labels']): Promise<void> {
    await this.create(name, { labels })
  }

  /**
   * Deletes a volume atomically, even across a power cut.
   * @throws FAILED_PRECONDITION if something is mounted inside it
   */
  async delete(volume: Volume): Promise<void> {
    await this.discardFiles(volume, () => this.removeRecord(volume.name))
    await discardTree(this.#components, replacedFilesPath(volume))
  }

  /** Removes the record of a volume whose directory has been renamed. */
  removeRecord(name: string): Promise<void> {
    return rm(this.#recordPath(name), { force: true })
  }

  /** Moves a volume's files aside, runs `afterRename`, and then deletes the files. */
  async discardFiles(
    { name, mountpoint }: Volume,
    afterRename: () => Promise<void>,
  ): Promise<void> {
    const [mounted] = await mountsIn(mountpoint)
    if (mounted !== undefined) {
      const message = `remove ${name}: something is mounted at ${mounted}; unmount it first`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const removed = this.removedPath(name)
    await makeDirectoryDurably(dirname(removed), 0o700)
    await renameDurably(mountpoint, removed)
    await afterRename()
    await this.forgetSeeding(name)
    await discardTree(this.#components, removed)
  }

  /**
   * Removes the marker of an unfinished copy from the image. Otherwise `runtime/shared/volumes.ts`
   * would copy the image's files over the volume's next contents.
   */
  forgetSeeding(name: string): Promise<void> {
    return removeDurably(join(this.root, '.unfinished', name))
  }

  async #decryptOptions(sealed: string): Promise<NonNullable<Volume['options']>> {
    try {
      const text = await this.#components.seal.open(sealed)
      return text === undefined
        ? unreadableOptions('its options were encrypted on another node')
        : (JSON.parse(text) as NonNullable<Volume['options']>)
    } catch (error) {
      if (isSwarmError(error, 'STORAGE_CORRUPT')) return unreadableOptions(error.message)
      throw error
    }
  }

  /** The record is not set aside, because `NAME.damaged` may be the name of another volume. */
  async #dropRecord(path: string): Promise<void> {
    await rm(path, { force: true })
    this.#components.log.warn({ path }, 'a damaged record was deleted; the volume loses its labels')
  }

  #recordPath(name: string): string {
    return join(this.root, '.records', name)
  }
}

/** Without its options, such a volume would silently put a server's data on the local disk. */
async function mayHaveOptions(mountpoint: string): Promise<boolean> {
  return (await mountsIn(mountpoint)).includes(mountpoint) || (await isEmpty({ mountpoint }))
}
