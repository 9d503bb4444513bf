/**
 * Stores this node's named volumes in its data directory:
 *
 * ```
 *   volumes/NAME             the files, or the mount point of a volume with options
 *   volumes/.records/NAME    labels, encrypted options, creation time; missing if created by 0.1.0
 *   volumes/.users/TASK      the volumes that a task uses
 *   volumes/.removed/…       files that are being deleted
 *   volumes/.restored/…      files that are being restored
 *   volumes/.copies/…        see `copy-state.ts`
 * ```
 *
 * A restore moves the old files to `.removed` and then moves the new ones into place. If it is
 * interrupted in between, the daemon moves the old files back when it next starts.
 *
 * A volume exists if its directory does. A volume with options is mounted before the first
 * container that needs it starts and unmounted after the last one exits, even if the daemon dies in
 * between. This module never accesses such mount points, because a dead server would block the
 * daemon.
 */
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir, readdir, realpath, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { Clock } from '../base/clock.ts'
import { wallTimeText } from '../base/clock.ts'
import {
  makeDirectoryDurably,
  removeDurably,
  renameDurably,
  syncFileSystems,
} from '../host/files/durable-directory.ts'
import { writeFileDurably } from '../base/durable-file.ts'
import { SwarmError, errorText } from '../base/errors.ts'
import {
  ANONYMOUS_LABEL,
  LOCAL_DRIVER,
  VOLUME_NAME,
  isExternalVolume,
  volumeOptionProblem,
} from '../store/specs/local-volume.ts'
import type { NodeVolumes, Volume, VolumeRequest } from '../store/specs/local-volume.ts'
import type { Logger } from '../base/log.ts'
import { treeSize } from '../host/files/tree-size.ts'
import { runCommand } from '../host/run-command.ts'
import { SerialQueues } from '../base/serial-queue.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import { hasErrno, readJsonFile } from '../base/json-file.ts'
import type { EventSink } from '../base/event-log.ts'
import type { TaskPlan } from '../runtime/executor.ts'
import { CopyState } from './copy-state.ts'
import { VolumeMounter, mountsIn } from './volume-mount.ts'
import { VolumeUsers, namedVolumes } from './volume-users.ts'

const GENERATED_NAME_BYTES = 32
/** Timeout for measuring a volume's size. */
const SIZE_TIMEOUT_MS = 10 * 60_000

type VolumeOptions = NonNullable<MountSpec['VolumeOptions']>
type VolumeRecord = Pick<Volume, 'createdAt' | 'labels'> & { readonly sealedOptions?: string }

/** Placeholder for options whose key is lost. The volume cannot be mounted, but can be removed. */
const UNREADABLE_OPTIONS: NonNullable<Volume['options']> = {
  type: 'none',
  device: 'unreadable: its options were encrypted on another node; remove and recreate the volume',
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

interface Components {
  readonly clock: Clock
  readonly log: Logger
  readonly seal: OptionsCipher
  readonly mounter?: VolumeMounter
  /** If omitted, no events are emitted. */
  readonly events?: EventSink | undefined
}

export class VolumeStore implements NodeVolumes {
  readonly copies: CopyState
  readonly #clock: Clock
  readonly #log: Logger
  readonly #mounter: VolumeMounter
  readonly #cipher: OptionsCipher
  /** The volumes directory with symbolic links resolved, to match the kernel's mount table. */
  readonly #root: string
  readonly #users: VolumeUsers
  /** Serialises changes to each volume, keyed by name. */
  readonly #queues = new SerialQueues()
  readonly #events: EventSink | undefined

  private constructor(components: Components, root: string, dataDirectory: string) {
    const { clock, log, mounter = new VolumeMounter(clock) } = components
    this.#clock = clock
    this.#log = log
    this.#events = components.events
    this.#cipher = components.seal
    this.#mounter = mounter
    this.#root = root
    this.#users = new VolumeUsers(join(root, '.users'), dataDirectory)
    this.copies = new CopyState(root, (name, labels) => this.#createVolume(name, { labels }))
  }

  /**
   * Opens a data directory's volumes and cleans up operations that the previous daemon process left
   * unfinished.
   */
  static async open(components: Components, dataDirectory: string): Promise<VolumeStore> {
    const root = join(dataDirectory, 'volumes')
    await makeDirectoryDurably(root, 0o755)
    const store = new VolumeStore(components, await realpath(root), dataDirectory)
    for (const name of await listEntries(join(root, '.restored'))) await store.#undoRestore(name)
    for (const name of ['.removed', '.restored']) {
      await rm(join(root, name), { recursive: true, force: true })
    }
    await store.copies.recover(components.log)
    await store.unmountUnused()
    return store
  }

  async list(): Promise<readonly Volume[]> {
    const names = await this.#names()
    const volumes = await Promise.all(names.map((name) => this.#read(name)))
    return volumes.filter((volume) => volume !== undefined)
  }

  async find(name: string): Promise<Volume | undefined> {
    return (await this.#names()).includes(name) ? await this.#read(name) : undefined
  }

  async create({
    name: requestedName,
    driver = '',
    labels,
    options,
  }: VolumeRequest): Promise<Volume> {
    const isAnonymous = requestedName === ''
    const name = isAnonymous ? randomBytes(GENERATED_NAME_BYTES).toString('hex') : requestedName
    assertDriver(name, driver)
    return this.#queues.run(name, () => {
      const allLabels = isAnonymous ? { ...labels, [ANONYMOUS_LABEL]: '' } : labels
      return this.#findOrCreate(name, { labels: allLabels, options })
    })
  }

  async remove(name: string): Promise<void> {
    await this.#queues.run(name, async () => {
      const volume = await this.find(name)
      if (volume === undefined) throw new SwarmError('NOT_FOUND', `get ${name}: no such volume`)
      const users = (await this.#users.buildLookup())(name)
      if (users.length > 0) {
        const message = `remove ${name}: volume is in use - [${users.join(', ')}]`
        throw new SwarmError('FAILED_PRECONDITION', message)
      }
      if (isExternalVolume(volume.options)) await this.#mounter.unmount(volume)
      await this.copies.beforeWrite(name)
      await this.#delete(volume)
      await this.copies.forget(name)
    })
    this.#emit('destroy', name)
  }

  /**
   * Replaces a volume's files with those that `fill` writes to an empty directory, creating the
   * volume if necessary. On failure, nothing changes.
   * @throws FAILED_PRECONDITION if a running container uses the volume or it mounts other storage
   */
  async replace(name: string, fill: (directory: string) => Promise<void>): Promise<void> {
    assertName(name)
    await this.#queues.run(name, async () => {
      await this.copies.beforeRead(name)
      const existing = await this.find(name)
      if (existing !== undefined) await this.assertReplaceable(existing)
      // Files left by an earlier removal must not be mistaken for this volume's old files.
      await removeDurably(this.#removedPath(name))
      const staging = join(this.#root, '.restored', name)
      await makeDirectoryDurably(dirname(staging), 0o700)
      try {
        await mkdir(staging, { mode: 0o755 })
        await fill(staging)
        await syncFileSystems([this.#root])
        await this.copies.beforeWrite(name)
        if (existing === undefined) await this.#createVolume(name, {}, staging)
        else await this.#swap(existing, staging)
      } finally {
        await this.#undoRestore(name)
        await removeDurably(staging)
      }
    })
  }

  async #swap(volume: Volume, staging: string): Promise<void> {
    // A container may have started while the archive was unpacked.
    await this.assertReplaceable(volume)
    await this.#discardFiles(volume, () => renameDurably(staging, volume.mountpoint))
  }

  /** Moves the old files back if a restore moved them away and did not put new ones in place. */
  async #undoRestore(name: string): Promise<void> {
    const removed = this.#removedPath(name)
    if (!(await listEntries(dirname(removed))).includes(name)) return
    if ((await this.#names()).includes(name)) return
    await renameDurably(removed, this.#path(name))
    this.#log.warn({ volume: name }, 'a restore was interrupted; the volume keeps its old files')
  }

  /** @throws FAILED_PRECONDITION if a container needs the volume, or it mounts other storage */
  async assertReplaceable({ name, options }: Volume): Promise<void> {
    if (isExternalVolume(options)) throw mountedStorageError(name)
    if (!(await this.#users.activeVolumes()).has(name)) return
    const users = (await this.#users.buildLookup())(name).join(', ')
    const message =
      `volume ${name} is in use - [${users}]; ` +
      'stop its containers or scale its service to 0 first'
    throw new SwarmError('FAILED_PRECONDITION', message)
  }

  /** Runs `work` while no container can prepare the volumes, and nothing else can change them. */
  exclusively<T>(names: readonly string[], work: () => Promise<T>): Promise<T> {
    const [first, ...rest] = names.toSorted()
    return first === undefined
      ? work()
      : this.#queues.run(first, () => this.exclusively(rest, work))
  }

  /** Returns the names of the volumes that containers currently need. */
  activeVolumes(): Promise<ReadonlySet<string>> {
    return this.#users.activeVolumes()
  }

  users(): Promise<(name: string) => readonly string[]> {
    return this.#users.buildLookup()
  }

  sizeOf({ mountpoint }: Volume): Promise<number> {
    return treeSize(mountpoint)
  }

  /** Returns the disk space that a volume occupies in bytes, or -1 if it is unknown. */
  async spaceUsedBy({ mountpoint }: Volume): Promise<number> {
    const argv = ['du', '-s', '-k', `${mountpoint}/`]
    const { stdout } = await runCommand(argv, { timeoutMs: SIZE_TIMEOUT_MS })
    const kibibytes = Number.parseInt(stdout, 10)
    return Number.isNaN(kibibytes) ? -1 : kibibytes * 1024
  }

  /**
   * Creates and mounts the named volumes that a task needs. A server may be slow to respond, so do
   * not call this while blocking other work.
   * @throws INVALID_ARGUMENT, RUNTIME_FAILED
   */
  async prepare({ task }: Pick<TaskPlan, 'task'>): Promise<void> {
    const mounts = namedVolumes(task.spec.ContainerSpec.Mounts)
    if (mounts.length === 0) return
    // Register the use first, so that the volumes cannot be removed in the meantime.
    const names = mounts.map(({ Source: name = '' }) => name)
    await this.#users.open(task.id, names)
    for (const { Source: name = '', VolumeOptions: volumeOptions = {} } of mounts) {
      await this.#queues.run(name, async () => {
        const volume = await this.#findOrCreateForTask(name, volumeOptions)
        await this.copies.beforeWrite(name)
        if (!isExternalVolume(volume.options)) return
        await this.#mounter.mount(volume, join(this.#root, '.records', `.${name}.mount`))
      })
    }
  }

  async #findOrCreateForTask(name: string, volumeOptions: VolumeOptions): Promise<Volume> {
    const { Labels: labels, DriverConfig: { Name: driver = '', Options: options } = {} } =
      volumeOptions
    const existing = await this.find(name)
    // Release 0.1.0 ignored the options and used a plain directory. Services keep using the data in
    // that directory.
    if (existing !== undefined && !existsSync(this.#recordPath(name))) return existing
    assertDriver(name, driver)
    return this.#findOrCreate(name, { labels, options })
  }

  /** Registers a standalone container as a user of its volumes, whether or not it is running. */
  claim(containerId: string, names: readonly string[]): Promise<void> {
    return this.#users.claim(containerId, names)
  }

  /** Releases a task's volumes once its container is gone, and returns their names. */
  async release(taskId: string): Promise<readonly string[]> {
    const names = await this.#users.close(taskId)
    await this.#unmount(names)
    return names
  }

  /** Unmounts the volumes that no container needs. */
  async unmountUnused(): Promise<void> {
    const mounted = new Set(await mountsIn(this.#root))
    await this.#unmount((await this.#names()).filter((name) => mounted.has(this.#path(name))))
  }

  /** `mount` and `unmount` are emitted with the events of the container. */
  #emit(action: 'create' | 'destroy', name: string): void {
    this.#events?.emit({ type: 'volume', action, id: name, attributes: { driver: LOCAL_DRIVER } })
  }

  async #unmount(names: readonly string[]): Promise<void> {
    for (const name of names) {
      await this.#queues.run(name, async () => {
        const volume = await this.#read(name)
        if (!isExternalVolume(volume?.options) || volume === undefined) return
        if ((await this.#users.activeVolumes()).has(name)) return
        try {
          await this.#mounter.unmount(volume)
        } catch (error) {
          // The unmount is retried when the volume is next released and when the daemon starts.
          this.#log.warn({ volume: name, err: errorText(error) }, 'could not unmount a volume')
        }
      })
    }
  }

  /** @throws INVALID_ARGUMENT, ALREADY_EXISTS */
  async #findOrCreate(
    name: string,
    { labels, options = {} }: Pick<VolumeRequest, 'labels' | 'options'>,
  ): Promise<Volume> {
    assertName(name)
    const problem = volumeOptionProblem(options)
    if (problem !== undefined)
      throw new SwarmError('INVALID_ARGUMENT', `create ${name}: ${problem}`)
    const existing = await this.find(name)
    if (existing !== undefined) {
      const isSame = isDeepStrictEqual({ ...existing.options }, { ...options })
      if (isSame || Object.keys(options).length === 0) return existing
      throw new SwarmError('ALREADY_EXISTS', conflictingOptionsMessage(name))
    }
    return this.#createVolume(name, { labels, options })
  }

  /** Creates a volume that is empty, or that takes over the directory `files`. */
  async #createVolume(
    name: string,
    { labels, options = {} }: Pick<VolumeRequest, 'labels' | 'options'>,
    files?: string,
  ): Promise<Volume> {
    const createdAt = wallTimeText(this.#clock.wallMs())
    const fields = { createdAt, ...(labels === undefined ? {} : { labels }) }
    const hasOptions = Object.keys(options).length > 0
    const record: VolumeRecord = hasOptions
      ? { ...fields, sealedOptions: await this.#cipher.seal(JSON.stringify(options)) }
      : fields
    await makeDirectoryDurably(join(this.#root, '.records'), 0o700)
    await writeFileDurably(this.#recordPath(name), Buffer.from(JSON.stringify(record)))
    if (files === undefined) await makeDirectoryDurably(this.#path(name), 0o755)
    else await renameDurably(files, this.#path(name))
    this.#emit('create', name)
    return { name, mountpoint: this.#path(name), ...fields, ...(hasOptions ? { options } : {}) }
  }

  /**
   * Deletes a volume atomically, even across a power cut.
   * @throws FAILED_PRECONDITION if something is mounted inside it
   */
  #delete(volume: Volume): Promise<void> {
    return this.#discardFiles(volume, () => rm(this.#recordPath(volume.name), { force: true }))
  }

  /** Moves a volume's files aside, runs `afterMove`, and then deletes the files. */
  async #discardFiles({ name, mountpoint }: Volume, afterMove: () => Promise<void>): Promise<void> {
    const [mounted] = await mountsIn(mountpoint)
    if (mounted !== undefined) {
      const message = `remove ${name}: something is mounted at ${mounted}; unmount it first`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const removed = this.#removedPath(name)
    await makeDirectoryDurably(dirname(removed), 0o700)
    await renameDurably(mountpoint, removed)
    await afterMove()
    // Remove the marker of an unfinished copy from the image. Otherwise `runtime/shared/volumes.ts`
    // would copy the image's files over the volume's next contents.
    await removeDurably(join(this.#root, '.unfinished', name))
    await rm(removed, { recursive: true, force: true })
  }

  /** Lists the volume names in order, without accessing the volumes themselves. */
  async #names(): Promise<readonly string[]> {
    const entries = await readdir(this.#root, { withFileTypes: true })
    return entries
      .filter((entry) => entry.isDirectory() || entry.isSymbolicLink())
      .map(({ name }) => name)
      .filter((name) => VOLUME_NAME.test(name))
      .toSorted()
  }

  /** Returns undefined if the volume no longer exists. */
  async #read(name: string): Promise<Volume | undefined> {
    const mountpoint = this.#path(name)
    const marker = await this.copies.marker(name)
    const copy = marker && { copy: { nodeId: marker.nodeId, copiedAt: marker.copiedAt } }
    // The cast is safe because only this module writes the file.
    const record = (await readJsonFile(this.#recordPath(name))) as VolumeRecord | undefined
    if (record !== undefined) {
      const { sealedOptions: sealed, ...fields } = record
      const options = sealed === undefined ? {} : { options: await this.#decryptOptions(sealed) }
      return { name, mountpoint, ...fields, ...options, ...copy }
    }
    try {
      const { birthtimeMs } = await stat(mountpoint)
      return { name, mountpoint, createdAt: wallTimeText(birthtimeMs), ...copy }
    } catch (error) {
      if (hasErrno(error, 'ENOENT')) return undefined
      throw error
    }
  }

  async #decryptOptions(sealed: string): Promise<NonNullable<Volume['options']>> {
    const text = await this.#cipher.open(sealed)
    return text === undefined
      ? UNREADABLE_OPTIONS
      : (JSON.parse(text) as NonNullable<Volume['options']>)
  }

  #path(name: string): string {
    return join(this.#root, name)
  }

  #recordPath(name: string): string {
    return join(this.#root, '.records', name)
  }

  #removedPath(name: string): string {
    return join(this.#root, '.removed', name)
  }
}

async function listEntries(directory: string): Promise<readonly string[]> {
  return existsSync(directory) ? await readdir(directory) : []
}

/** @throws NOT_FOUND, with dockerd's message, for any driver but the local one */
function assertDriver(name: string, driver: string): void {
  if (driver === '' || driver === LOCAL_DRIVER) return
  const reason = `error looking up volume plugin ${driver}: plugin "${driver}" not found`
  throw new SwarmError('NOT_FOUND', `create ${name}: ${reason}`)
}

/** Builds the error for an attempt to access the files of a volume that mounts other storage. */
export function mountedStorageError(name: string): SwarmError {
  const message = `volume ${name}: its files are on mounted storage (see \`volume inspect\`)`
  return new SwarmError('FAILED_PRECONDITION', message)
}

/** @throws INVALID_ARGUMENT */
function assertName(name: string): void {
  if (VOLUME_NAME.test(name)) return
  const message =
    `create ${name}: ${JSON.stringify(name)} includes invalid characters for a local volume name, ` +
    'only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, use ' +
    'absolute path'
  throw new SwarmError('INVALID_ARGUMENT', message)
}

function conflictingOptionsMessage(name: string): string {
  return (
    `create ${name}: volume name must be unique: this node has a volume ${name} with other options ` +
    `(volume inspect ${name}); remove it first, or choose another name`
  )
}
