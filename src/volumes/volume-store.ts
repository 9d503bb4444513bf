/**
 * The named volumes of this node, in its data directory:
 *
 * ```
 * volumes/NAME             the files; of a volume with options the place where they are mounted
 * volumes/.records/NAME    labels, options (sealed), time of creation; absent: made by 0.1.0
 * volumes/.users/TASK      which volumes a task uses
 * volumes/.removed/…       on its way out
 * volumes/.restored/…      on its way in
 * ```
 * A restore moves the old files to `.removed` and then the new ones into place. If it is
 * interrupted in between, the next daemon moves the old files back.
 *
 * A volume is there when its directory is. Those with options are mounted before the first
 * container that needs them starts, and unmounted after the last, also when the daemon died in
 * between. Their mount points are not looked into here: a dead server would block this process.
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
  isElsewhere,
  volumeOptionFault,
} from '../store/specs/local-volume.ts'
import type {
  NodeVolumes,
  Volume,
  VolumeEvent,
  VolumeRequest,
} from '../store/specs/local-volume.ts'
import type { Logger } from '../base/log.ts'
import { runCommand } from '../host/run-command.ts'
import { SerialQueues } from '../base/serial-queue.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import { hasErrno, readJsonFile } from '../base/json-file.ts'
import type { TaskPlan } from '../runtime/executor.ts'
import { VolumeMounter, mountsIn } from './volume-mount.ts'
import { VolumeUsers, namedVolumes } from './volume-users.ts'

const INVENTED_NAME_BYTES = 32
/** Longest count of a volume's files, milliseconds. */
const SIZE_TIMEOUT_MS = 10 * 60_000

type VolumeWishes = NonNullable<MountSpec['VolumeOptions']>
type VolumeRecord = Pick<Volume, 'createdAt' | 'labels'> & { readonly sealedOptions?: string }

/** Options whose key is lost. Nothing can be mounted by them, and the volume can be removed. */
const UNREADABLE: NonNullable<Volume['options']> = {
  type: 'none',
  device:
    'unreadable: its options were sealed on another node; remove the volume, and make it anew',
}

/** Keeps options from being read on the disk: they may hold passwords. */
export interface OptionsSeal {
  seal(text: string): Promise<string>
  /** Undefined: the key is not here. @throws STORAGE_CORRUPT */
  open(box: string): Promise<string | undefined>
}

interface Components {
  readonly clock: Clock
  readonly log: Logger
  readonly seal: OptionsSeal
  readonly mounter?: VolumeMounter
}

/** All named volumes of a node. */
export class VolumeStore implements NodeVolumes {
  readonly #clock: Clock
  readonly #log: Logger
  readonly #mounter: VolumeMounter
  readonly #seal: OptionsSeal
  /** Without symbolic links, as the kernel names mount points. */
  readonly #root: string
  readonly #users: VolumeUsers
  /** What changes a volume, by its name: one after another. */
  readonly #queues = new SerialQueues()
  readonly #listeners = new Set<(event: VolumeEvent) => void>()

  private constructor(components: Components, root: string, dataDirectory: string) {
    const { clock, log, mounter = new VolumeMounter(clock) } = components
    this.#clock = clock
    this.#log = log
    this.#seal = components.seal
    this.#mounter = mounter
    this.#root = root
    this.#users = new VolumeUsers(join(root, '.users'), dataDirectory)
  }

  /** Opens the volumes of a data directory, and ends what an earlier daemon began. */
  static async open(components: Components, dataDirectory: string): Promise<VolumeStore> {
    const root = join(dataDirectory, 'volumes')
    await makeDirectoryDurably(root, 0o755)
    const store = new VolumeStore(components, await realpath(root), dataDirectory)
    for (const name of await entriesOf(join(root, '.restored'))) await store.#undoRestore(name)
    for (const name of ['.removed', '.restored']) {
      await rm(join(root, name), { recursive: true, force: true })
    }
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

  async create({ name: asked, driver = '', labels, options }: VolumeRequest): Promise<Volume> {
    const isAnonymous = asked === ''
    const name = isAnonymous ? randomBytes(INVENTED_NAME_BYTES).toString('hex') : asked
    assertDriver(name, driver)
    return this.#queues.run(name, () => {
      const all = isAnonymous ? { ...labels, [ANONYMOUS_LABEL]: '' } : labels
      return this.#findOrMake(name, { labels: all, options })
    })
  }

  async remove(name: string): Promise<void> {
    await this.#queues.run(name, async () => {
      const volume = await this.find(name)
      if (volume === undefined) throw new SwarmError('NOT_FOUND', `get ${name}: no such volume`)
      const users = (await this.#users.all())(name)
      if (users.length > 0) {
        const message = `remove ${name}: volume is in use - [${users.join(', ')}]`
        throw new SwarmError('FAILED_PRECONDITION', message)
      }
      if (isElsewhere(volume.options)) await this.#mounter.unmount(volume)
      await this.#delete(volume)
    })
    this.#tellOf('destroy', name)
  }

  /**
   * Gives a volume what `fill` puts in an empty directory, in place of all its files; makes it when
   * it is not there. When that fails, nothing changes.
   * @throws FAILED_PRECONDITION a container runs with it, or its files are elsewhere
   */
  async replace(name: string, fill: (directory: string) => Promise<void>): Promise<void> {
    assertName(name)
    await this.#queues.run(name, async () => {
      const known = await this.find(name)
      if (known !== undefined) await this.#assertFree(known)
      // Files left by an earlier removal must not be mistaken for this volume's old files.
      await removeDurably(this.#removedPath(name))
      const fresh = join(this.#root, '.restored', name)
      await makeDirectoryDurably(dirname(fresh), 0o700)
      try {
        await mkdir(fresh, { mode: 0o755 })
        await fill(fresh)
        await syncFileSystems([this.#root])
        if (known === undefined) await this.#make(name, {}, fresh)
        else await this.#swap(known, fresh)
      } finally {
        await this.#undoRestore(name)
        await removeDurably(fresh)
      }
    })
  }

  async #swap(volume: Volume, fresh: string): Promise<void> {
    // A container may have started while the archive was unpacked.
    await this.#assertFree(volume)
    await this.#putAway(volume, () => renameDurably(fresh, volume.mountpoint))
  }

  /** Moves the old files back if a restore moved them away and did not put new ones in place. */
  async #undoRestore(name: string): Promise<void> {
    const removed = this.#removedPath(name)
    if (!(await entriesOf(dirname(removed))).includes(name)) return
    if ((await this.#names()).includes(name)) return
    await renameDurably(removed, this.#path(name))
    this.#log.warn({ volume: name }, 'a restore was interrupted; the volume keeps its old files')
  }

  async #assertFree({ name, options }: Volume): Promise<void> {
    if (isElsewhere(options)) throw elsewhere(name)
    if (!(await this.#users.opened()).has(name)) return
    const users = (await this.#users.all())(name).join(', ')
    const message = `volume ${name}: is in use - [${users}]; stop its containers first`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }

  users(): Promise<(name: string) => readonly string[]> {
    return this.#users.all()
  }

  async sizeOf({ mountpoint }: Volume): Promise<number> {
    const argv = ['du', '-s', '-k', `${mountpoint}/`]
    const { stdout } = await runCommand(argv, { timeoutMs: SIZE_TIMEOUT_MS })
    const kibibytes = Number.parseInt(stdout, 10)
    return Number.isNaN(kibibytes) ? -1 : kibibytes * 1024
  }

  /**
   * Has all volumes ready that the task needs mounted. Not to be called while others wait: a server
   * may take long to answer. @throws INVALID_ARGUMENT, RUNTIME_FAILED
   */
  async prepare({ task }: Pick<TaskPlan, 'task'>): Promise<void> {
    const mounts = namedVolumes(task.spec.ContainerSpec.Mounts)
    if (mounts.length === 0) return
    // First, so that nobody removes them.
    const names = mounts.map(({ Source: name = '' }) => name)
    await this.#users.open(task.id, names)
    for (const { Source: name = '', VolumeOptions: wishes = {} } of mounts) {
      await this.#queues.run(name, async () => {
        const volume = await this.#ofTask(name, wishes)
        if (!isElsewhere(volume.options)) return
        await this.#mounter.mount(volume, join(this.#root, '.records', `.${name}.mount`))
      })
      this.#tellOf('mount', name, { container: task.id })
    }
  }

  async #ofTask(name: string, wishes: VolumeWishes): Promise<Volume> {
    const { Labels: labels, DriverConfig: { Name: driver = '', Options: options } = {} } = wishes
    const known = await this.find(name)
    // Release 0.1.0 took a directory whatever was asked for: what services have there stays theirs.
    if (known !== undefined && !existsSync(this.#recordPath(name))) return known
    assertDriver(name, driver)
    return this.#findOrMake(name, { labels, options })
  }

  /** A container of this node alone has them whether it runs or not. */
  claim(containerId: string, names: readonly string[]): Promise<void> {
    return this.#users.claim(containerId, names)
  }

  /** The task's container is gone. */
  async release(taskId: string): Promise<void> {
    const names = await this.#users.close(taskId)
    await this.#unmount(names)
    for (const name of names) this.#tellOf('unmount', name, { container: taskId })
  }

  /** Unmounts what no container needs. */
  async unmountUnused(): Promise<void> {
    const mounted = new Set(await mountsIn(this.#root))
    await this.#unmount((await this.#names()).filter((name) => mounted.has(this.#path(name))))
  }

  tell(event: VolumeEvent): void {
    for (const listener of this.#listeners) listener(event)
  }

  onEvent(listener: (event: VolumeEvent) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  #tellOf(action: VolumeEvent['action'], name: string, more: VolumeEvent['attributes'] = {}): void {
    this.tell({ action, name, attributes: { driver: LOCAL_DRIVER, ...more } })
  }

  async #unmount(names: readonly string[]): Promise<void> {
    for (const name of names) {
      await this.#queues.run(name, async () => {
        const volume = await this.#read(name)
        if (!isElsewhere(volume?.options) || volume === undefined) return
        if ((await this.#users.opened()).has(name)) return
        try {
          await this.#mounter.unmount(volume)
        } catch (error) {
          // It is tried again after the next container and at the next start.
          this.#log.warn({ volume: name, err: errorText(error) }, 'a volume could not be unmounted')
        }
      })
    }
  }

  /** @throws INVALID_ARGUMENT, ALREADY_EXISTS */
  async #findOrMake(
    name: string,
    { labels, options = {} }: Pick<VolumeRequest, 'labels' | 'options'>,
  ): Promise<Volume> {
    assertName(name)
    const fault = volumeOptionFault(options)
    if (fault !== undefined) throw new SwarmError('INVALID_ARGUMENT', `create ${name}: ${fault}`)
    const known = await this.find(name)
    if (known !== undefined) {
      const isSame = isDeepStrictEqual({ ...known.options }, { ...options })
      if (isSame || Object.keys(options).length === 0) return known
      throw new SwarmError('ALREADY_EXISTS', otherOptions(name))
    }
    return this.#make(name, { labels, options })
  }

  /** Creates a volume that is empty, or that takes over the directory `files`. */
  async #make(
    name: string,
    { labels, options = {} }: Pick<VolumeRequest, 'labels' | 'options'>,
    files?: string,
  ): Promise<Volume> {
    const createdAt = wallTimeText(this.#clock.wallMs())
    const said = { createdAt, ...(labels === undefined ? {} : { labels }) }
    const hasOptions = Object.keys(options).length > 0
    const record: VolumeRecord = hasOptions
      ? { ...said, sealedOptions: await this.#seal.seal(JSON.stringify(options)) }
      : said
    await makeDirectoryDurably(join(this.#root, '.records'), 0o700)
    await writeFileDurably(this.#recordPath(name), Buffer.from(JSON.stringify(record)))
    if (files === undefined) await makeDirectoryDurably(this.#path(name), 0o755)
    else await renameDurably(files, this.#path(name))
    this.#tellOf('create', name)
    return { name, mountpoint: this.#path(name), ...said, ...(hasOptions ? { options } : {}) }
  }

  /** All or nothing, when power is cut. @throws FAILED_PRECONDITION something is mounted there */
  #delete(volume: Volume): Promise<void> {
    return this.#putAway(volume, () => rm(this.#recordPath(volume.name), { force: true }))
  }

  /** Deletes the files; `next` runs when they are out of sight. */
  async #putAway({ name, mountpoint }: Volume, next: () => Promise<void>): Promise<void> {
    const [mounted] = await mountsIn(mountpoint)
    if (mounted !== undefined) {
      const message = `remove ${name}: something is mounted at ${mounted}; unmount it first`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const doomed = this.#removedPath(name)
    await makeDirectoryDurably(dirname(doomed), 0o700)
    await renameDurably(mountpoint, doomed)
    await next()
    // With this mark, `runtime/shared/volumes.ts` would copy an image's files over the volume's
    // next contents.
    await removeDurably(join(this.#root, '.unfinished', name))
    await rm(doomed, { recursive: true, force: true })
  }

  /** In order. The directory is read, not what is in it. */
  async #names(): Promise<readonly string[]> {
    const entries = await readdir(this.#root, { withFileTypes: true })
    return entries
      .filter((entry) => entry.isDirectory() || entry.isSymbolicLink())
      .map(({ name }) => name)
      .filter((name) => VOLUME_NAME.test(name))
      .toSorted()
  }

  /** Undefined: it vanished. */
  async #read(name: string): Promise<Volume | undefined> {
    const mountpoint = this.#path(name)
    // Only this module writes the file.
    const record = (await readJsonFile(this.#recordPath(name))) as VolumeRecord | undefined
    if (record !== undefined) {
      const { sealedOptions: sealed, ...said } = record
      const options = sealed === undefined ? {} : { options: await this.#opened(sealed) }
      return { name, mountpoint, ...said, ...options }
    }
    try {
      const { birthtimeMs } = await stat(mountpoint)
      return { name, mountpoint, createdAt: wallTimeText(birthtimeMs) }
    } catch (error) {
      if (hasErrno(error, 'ENOENT')) return undefined
      throw error
    }
  }

  async #opened(sealed: string): Promise<NonNullable<Volume['options']>> {
    const text = await this.#seal.open(sealed)
    return text === undefined ? UNREADABLE : (JSON.parse(text) as NonNullable<Volume['options']>)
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

async function entriesOf(directory: string): Promise<readonly string[]> {
  return existsSync(directory) ? await readdir(directory) : []
}

/** @throws NOT_FOUND in dockerd's words */
function assertDriver(name: string, driver: string): void {
  if (driver === '' || driver === LOCAL_DRIVER) return
  const reason = `error looking up volume plugin ${driver}: plugin "${driver}" not found`
  throw new SwarmError('NOT_FOUND', `create ${name}: ${reason}`)
}

/** What is said of volumes with options by those who want their files. */
export function elsewhere(name: string): SwarmError {
  const message = `volume ${name}: its files are elsewhere (see \`volume inspect\`)`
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

function otherOptions(name: string): string {
  return (
    `create ${name}: volume name must be unique: this node has a volume ${name} with other options ` +
    `(volume inspect ${name}); remove it first, or take another name`
  )
}
