/**
 * This node's named volumes. It serialises the changes to each volume, and tracks which containers
 * use it. `volume-directories.ts` describes what is on the disk.
 *
 * A volume with options is mounted before the first container that needs it starts and unmounted
 * after the last one exits, even if the daemon dies in between.
 */
import { randomBytes } from 'node:crypto'
import { realpath } from 'node:fs/promises'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { makeDirectoryDurably } from '../host/files/durable-directory.ts'
import { ignoreErrno, preconditionError, invalidArgument, SwarmError } from '../base/errors.ts'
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
import { type MountSpec, STACK_LABEL } from '../store/specs/spec.ts'
import type { Backup } from '../store/tables/backups.ts'
import type { Task } from '../store/tables/tasks.ts'
import { isUnchangedCopy } from '../store/tables/volumes.ts'
import type { EventSink } from '../base/event-log.ts'
import type { TaskPlan } from '../runtime/executor.ts'
import { CopyState } from './copy-state.ts'
import type { PairGuard } from './pair-guard.ts'
import { VolumeDirectories, type OptionsCipher } from './volume-directories.ts'
import { VolumeIdentities, type Writer } from './volume-identities.ts'
import { VolumeReplacements, type ReplaceOptions } from './volume-replacements.ts'
import { VolumeMounter, mountsIn } from './volume-mount.ts'
import { VolumeUsers, namedVolumes } from './volume-users.ts'
import type { BaseComponents } from '../base/components.ts'
import { cleanUp, discardTree, type CleanUpComponents } from '../host/clean-ups.ts'
import { listDirectory } from '../base/json-file.ts'

const GENERATED_NAME_BYTES = 32
/** Timeout for measuring a volume's size. */
const SIZE_TIMEOUT_MS = 10 * 60_000

interface Components extends BaseComponents, CleanUpComponents {
  readonly seal: OptionsCipher
  readonly mounter?: VolumeMounter
  /** If omitted, no events are emitted. */
  readonly events?: EventSink | undefined
}

export interface SaveOptions {
  readonly backup: Backup
  readonly signal: AbortSignal
}

export class VolumeStore implements NodeVolumes {
  /** Set once this node has belonged to a pair. */
  pairs: PairGuard | undefined
  /** Saves kept volumes in a backup's repository, and returns the snapshot's ID. Set in a swarm. */
  saveKept: ((kept: readonly Volume[], options: SaveOptions) => Promise<string>) | undefined
  readonly copies: CopyState
  readonly identities: VolumeIdentities
  readonly replacements: VolumeReplacements
  readonly #directories: VolumeDirectories
  readonly #log: Logger
  readonly #mounter: VolumeMounter
  /** The volumes directory with symbolic links resolved, to match the kernel's mount table. */
  readonly #root: string
  readonly #users: VolumeUsers
  /** Serialises changes to each volume, keyed by name. */
  readonly #queues = new SerialQueues()
  readonly #events: EventSink | undefined
  /** The volumes with mounted storage that tasks have created, until a mount succeeds. */
  readonly #neverMounted = new Set<string>()

  private constructor(components: Components, root: string, dataDirectory: string) {
    const { clock, log, mounter = new VolumeMounter(clock) } = components
    this.#log = log
    this.#events = components.events
    this.#mounter = mounter
    this.#root = root
    this.#users = new VolumeUsers(join(root, '.users'), dataDirectory)
    const onCreate = (name: string): void => this.#emit('create', name)
    const directories = new VolumeDirectories({ ...components, onCreate }, root)
    this.#directories = directories
    this.copies = new CopyState(
      root,
      (name, labels) => directories.saveRecord(name, labels),
      components.cleanUps,
    )
    const parts = { ...components, directories, copies: this.copies }
    this.identities = new VolumeIdentities(parts)
    this.replacements = new VolumeReplacements({
      ...parts,
      identities: this.identities,
      assertReplaceable: (volume) => this.assertReplaceable(volume),
    })
  }

  /**
   * Opens a data directory's volumes and cleans up operations that the previous daemon process left
   * unfinished.
   */
  static async open(components: Components, dataDirectory: string): Promise<VolumeStore> {
    const root = join(dataDirectory, 'volumes')
    await makeDirectoryDurably(root, 0o755)
    const store = new VolumeStore(components, await realpath(root), dataDirectory)
    await store.replacements.recover()
    // Create this directory in advance, so that a volume can be removed from a full disk.
    await makeDirectoryDurably(join(root, '.removed'), 0o700).catch(ignoreErrno('ENOSPC', 'EDQUOT'))
    for (const parent of [join(root, '.restored'), join(root, '.removed')]) {
      for (const name of await listDirectory(parent)) {
        const path = join(parent, name)
        const discard = async (): Promise<void> => {
          // These may be the volume's only files, until an interrupted restore has been undone.
          await store.copies.beforeRead(name)
          await discardTree(components, path)
        }
        // The queue keeps a retry away from the files of a restore that is in progress.
        await cleanUp(components, path, () => store.#queues.run(name, discard))
      }
    }
    await store.copies.recover(components.log)
    for (const path of await store.copies.unfinishedScans()) await cleanUp(components, path)
    await store.unmountUnused()
    return store
  }

  async list(): Promise<readonly Volume[]> {
    const names = await this.#directories.names()
    const volumes = await Promise.all(names.map((name) => this.#directories.read(name)))
    return await Promise.all(volumes.flatMap((volume) => (volume ? this.#describe(volume) : [])))
  }

  async find(name: string): Promise<Volume | undefined> {
    const volume = await this.#directories.find(name)
    return volume && (await this.#describe(volume))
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
        throw preconditionError(`remove ${name}: volume is in use - [${users.join(', ')}]`)
      }
      if (isExternalVolume(volume.options)) await this.#mounter.unmount(volume)
      const identity = await this.identities.read(name)
      await this.copies.beforeRemove(name)
      await this.#directories.delete(volume)
      this.#neverMounted.delete(name)
      await this.copies.forget(name)
      this.identities.onRemoved(name, identity)
    })
    this.#emit('destroy', name)
  }

  /**
   * Replaces a volume's files with those that `fill` writes to an empty directory, creating the
   * volume if necessary. On failure, nothing changes. Returns the name of the old files, if they
   * were kept.
   * @throws FAILED_PRECONDITION if a running container uses the volume or it mounts other storage
   */
  async replace(
    name: string,
    fill: (directory: string) => Promise<void>,
    options: ReplaceOptions = {},
  ): Promise<string | undefined> {
    assertName(name)
    return await this.#queues.run(name, () => this.replacements.replace(name, fill, options))
  }

  /** @throws FAILED_PRECONDITION if a container needs the volume, or it mounts other storage */
  async assertReplaceable({ name, options }: Volume): Promise<void> {
    if (isExternalVolume(options)) throw mountedStorageError(name)
    if (!(await this.#users.activeVolumes()).has(name)) return
    const users = (await this.#users.buildLookup())(name).join(', ')
    const message =
      `volume ${name} is in use - [${users}]; ` +
      'stop its containers or scale its service to 0 first'
    throw preconditionError(message)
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

  activeUsers(names: readonly string[]): Promise<readonly string[]> {
    return this.#users.activeUsers(names)
  }

  users(): Promise<(name: string) => readonly string[]> {
    return this.#users.buildLookup()
  }

  async pruneInterruptedCopies(): Promise<number> {
    let freedBytes = 0
    for (const name of await this.copies.incomingVolumes())
      freedBytes += await this.copies.discardIncoming(name)
    return freedBytes
  }

  sizeOf({ mountpoint }: Volume, signal?: AbortSignal): Promise<number> {
    return treeSize(mountpoint, signal)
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
  async prepare({ task }: Pick<TaskPlan, 'task'>): Promise<undefined> {
    await this.prepareFor(task, 'changed')
  }

  /** Like {@link prepare}, for any kind of writer. */
  async prepareFor(task: Task, writer: Writer): Promise<void> {
    for (const mount of task.spec.ContainerSpec.Mounts ?? [])
      if (mount.Type === 'bind') await this.#onHostPathUsed(mount.Source)
    const mounts = namedVolumes(task.spec.ContainerSpec.Mounts)
    if (mounts.length === 0) return
    // Register the use first, so that the volumes cannot be removed in the meantime.
    await this.use(task)
    for (const mount of mounts) {
      const { Source: name = '' } = mount
      await this.#queues.run(name, async () => {
        const volume = await this.findOrCreateFor(mount)
        await this.identities.beforeWrite(name, writer)
        if (!isExternalVolume(volume.options)) return
        await this.#onHostPathUsed(volume.options?.['device'])
        await this.#mounter.mount(volume, join(this.#root, '.records', `.${name}.mount`))
        this.#neverMounted.delete(name)
      })
    }
  }

  /** Records that a task needs its named volumes. */
  use({ id, spec }: Task): Promise<void> {
    const names = namedVolumes(spec.ContainerSpec.Mounts).map(({ Source: name = '' }) => name)
    return this.#users.open(id, names)
  }

  /** Records that a task uses none of its volumes for now. */
  useNone(taskId: string): Promise<void> {
    return this.#users.open(taskId, [])
  }

  /** Call while holding the volume exclusively. @throws INVALID_ARGUMENT, ALREADY_EXISTS */
  async findOrCreateFor(mount: MountSpec): Promise<Volume> {
    const { Source: name = '', VolumeOptions: volumeOptions = {} } = mount
    const { Labels: labels, DriverConfig: { Name: driver = '', Options: options } = {} } =
      volumeOptions
    const existing = await this.find(name)
    // Release 0.1.0 ignored the options and used a plain directory. Services keep using the data in
    // that directory.
    if (existing !== undefined && !this.#directories.hasRecord(name)) return existing
    assertDriver(name, driver)
    if (existing !== undefined && (await this.#mayCorrect(existing, { labels, options })))
      return await this.#directories.create(name, { labels, options })
    const volume = await this.#findOrCreate(name, { labels, options })
    if (existing === undefined && isExternalVolume(options)) this.#neverMounted.add(name)
    return volume
  }

  /** A stack may change options that have never worked, such as a server's misspelt address. */
  async #mayCorrect(
    volume: Volume,
    { labels, options = {} }: Pick<VolumeRequest, 'labels' | 'options'>,
  ): Promise<boolean> {
    const stack = labels?.[STACK_LABEL]
    if (stack === undefined || stack !== volume.labels?.[STACK_LABEL]) return false
    if (!this.#neverMounted.has(volume.name) || !isExternalVolume(volume.options)) return false
    if (isDeepStrictEqual({ ...volume.options }, { ...options })) return false
    return (
      volumeOptionProblem(options) === undefined && (await mountsIn(volume.mountpoint)).length === 0
    )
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
    const names = await this.#directories.names()
    await this.#unmount(names.filter((name) => mounted.has(this.#directories.path(name))))
  }

  /** A kept volume also counts as mounted if a host path leads into it. */
  async #onHostPathUsed(path = ''): Promise<void> {
    for (const name of path.split('/'))
      if (name.includes('-kept-') && this.copies.isUnused(name)) await this.copies.beforeWrite(name)
  }

  /** `mount` and `unmount` are emitted with the events of the container. */
  #emit(action: 'create' | 'destroy', name: string): void {
    this.#events?.emit({ type: 'volume', action, id: name, attributes: { driver: LOCAL_DRIVER } })
  }

  async #unmount(names: readonly string[]): Promise<void> {
    for (const name of names) {
      await this.#queues.run(name, async () => {
        const volume = await this.#directories.read(name)
        if (!isExternalVolume(volume?.options) || volume === undefined) return
        if ((await this.#users.activeVolumes()).has(name)) return
        try {
          await this.#mounter.unmount(volume)
        } catch (error) {
          // The unmount is retried when the volume is next released and when the daemon starts.
          this.#log.warn({ volume: name, err: error }, 'could not unmount a volume')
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
    if (problem !== undefined) throw invalidArgument(`create ${name}: ${problem}`)
    // An empty volume must not take the place of files that are about to be moved in.
    await this.copies.beforeRead(name)
    const existing = await this.find(name)
    if (existing !== undefined) {
      const isSame = isDeepStrictEqual({ ...existing.options }, { ...options })
      if (isSame || Object.keys(options).length === 0) return existing
      throw new SwarmError('ALREADY_EXISTS', conflictingOptionsMessage(name))
    }
    const volume = await this.#directories.create(name, { labels, options })
    // An earlier directory has vanished, and the new one must not inherit its identity.
    if (this.identities.hasFile(name)) await this.identities.renew(name, 'changed')
    this.identities.onCreated(name)
    return volume
  }

  /** Adds what is known about the volume's data. */
  async #describe(volume: Volume): Promise<Volume> {
    const [marker, identity] = [
      await this.copies.marker(volume.name),
      await this.identities.peek(volume),
    ]
    const copy = marker && { copy: { nodeId: marker.nodeId, copiedAt: marker.copiedAt } }
    if (identity === undefined) return { ...volume, ...copy }
    return { ...volume, ...(isUnchangedCopy(identity) && copy), version: identity.version }
  }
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
  return preconditionError(message)
}

/** @throws INVALID_ARGUMENT */
function assertName(name: string): void {
  if (VOLUME_NAME.test(name)) return
  const message =
    `create ${name}: ${JSON.stringify(name)} includes invalid characters for a local volume name, ` +
    'only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, use ' +
    'absolute path'
  throw invalidArgument(message)
}

function conflictingOptionsMessage(name: string): string {
  return (
    `create ${name}: volume name must be unique: this node has a volume ${name} with other options ` +
    `(volume inspect ${name}); remove it first, or choose another name`
  )
}
