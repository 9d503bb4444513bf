/**
 * Unpacked layers: `<directory>/layers/<hex of the diff_id>/` with `diff/` (the files, an overlayfs
 * lower directory), `layer.json` (the mark that it is complete), and what it takes to put its tar
 * together again (`chunks/stored-layer.ts`): then the layer is *whole*, and needs no blob.
 *
 * Invariants: a layer is unpacked into `layers/new-<random>`, synced, marked, synced, and only then
 * renamed into place; so a directory with a digest's name is complete. What a crash leaves under
 * another name, or without its mark, is deleted on open. Layers are shared by images and containers
 * and never change. Modes 0700 above `diff/` keep setuid files of images from the host's users.
 */
import { chmod, mkdir, readFile, readdir, rename, rm } from 'node:fs/promises'
import { z } from 'zod'
import { BoundedMap } from '../../base/bounded-map.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { digestHex, digestFromHex, isDigest } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { syncPath, writeFileDurably } from '../../base/durable-file.ts'
import { asStorageError, systemCode } from '../../base/storage-error.ts'
import { StoredLayer } from '../chunks/stored-layer.ts'
import { SingleFlight } from '../single-flight.ts'
import { DESCRIPTION_FILES } from '../unpack/protocol.ts'
import { unpackLayer, unpackMode } from '../unpack/layer-unpacker.ts'
import type { LayerSource, UnpackLimits } from '../unpack/layer-unpacker.ts'

/** What layers need of their surroundings. */
interface LayerComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly random: Random
}

const MARK_NAME = 'layer.json'
/** Versions of the mark: overlayfs can mount the layer, or it has plain marks and is copied. */
const MOUNTABLE_VERSION = 1
const PLAIN_VERSION = 2
const FILES_NAME = 'diff'
const TEMPORARY_NAME_BYTES = 8
const DIRECTORY_MODE = 0o700
const FILES_MODE = 0o755
/** Layers whose index stays in memory: up to some hundred kilobytes each, also on small boards. */
const OPENED_MAX = 6

const markSchema = z.object({
  version: z.union([z.literal(MOUNTABLE_VERSION), z.literal(PLAIN_VERSION)]),
  diffId: z.string(),
  mode: z.enum(['overlay', 'user']),
  entries: z.int().nonnegative(),
  sizeBytes: z.int().nonnegative(),
  impliedDirectories: z.array(z.string()).readonly().optional(),
  tarBytes: z.int().nonnegative().optional(),
  /** Its tar was seen and cannot be had from the files. */
  needsBlob: z.boolean().optional(),
})
type Mark = z.infer<typeof markSchema>

/** The unpacked layers of this node. */
export class LayerStore {
  readonly #components: LayerComponents
  readonly #directory: string
  readonly #limits: UnpackLimits
  readonly #work = new SingleFlight<void>()
  /** Complete layers by diff_id. */
  readonly #marks = new Map<Digest, Mark>()
  /**
   * Whole layers that were unpacked with root for a daemon without, or the other way round: their
   * tars are all that they are good for, until they are unpacked anew.
   */
  readonly #foreign = new Map<Digest, Mark>()
  /** Whole layers that were read lately, the last one last. */
  readonly #opened = new BoundedMap<Digest, Promise<StoredLayer>>(OPENED_MAX)

  private constructor(components: LayerComponents, directory: string, limits: UnpackLimits) {
    this.#components = components
    this.#directory = `${directory}/layers`
    this.#limits = limits
  }

  /** Opens the store and deletes what is not complete. */
  static async open(
    components: LayerComponents,
    options: { readonly directory: string; readonly limits: UnpackLimits },
  ): Promise<LayerStore> {
    const store = new LayerStore(components, options.directory, options.limits)
    await mkdir(store.#directory, { recursive: true, mode: DIRECTORY_MODE })
    for (const name of await readdir(store.#directory)) await store.#adopt(name)
    return store
  }

  has(diffId: Digest): boolean {
    return this.#marks.has(diffId)
  }

  /** Sum of the layer's file contents in bytes; undefined if it is not unpacked. */
  sizeOf(diffId: Digest): number | undefined {
    return this.#marks.get(diffId)?.sizeBytes
  }

  /** All that take room. */
  diffIds(): readonly Digest[] {
    return [...this.#marks.keys(), ...this.#foreign.keys()]
  }

  /** Whether overlayfs understands how the layer marks what it hides. */
  isMountable(diffId: Digest): boolean {
    return this.#marks.get(diffId)?.version === MOUNTABLE_VERSION
  }

  /** Directories that the layer has files in but no entry for (`inherited-attributes.ts`). */
  impliedIn(diffId: Digest): readonly string[] {
    return this.#marks.get(diffId)?.impliedDirectories ?? []
  }

  /** Those whose tar can be had from them. */
  wholeLayers(): readonly Digest[] {
    return this.diffIds().filter((diffId) => this.isWhole(diffId))
  }

  /** Whether the layer's tar can be had from it. */
  isWhole(diffId: Digest): boolean {
    return this.tarBytesOf(diffId) !== undefined
  }

  /** Whether an older release unpacked it, and nobody has tried to make it whole. */
  isUndescribed(diffId: Digest): boolean {
    const mark = this.#marks.get(diffId)
    return mark !== undefined && mark.tarBytes === undefined && mark.needsBlob !== true
  }

  /** Size of a whole layer's tar. */
  tarBytesOf(diffId: Digest): number | undefined {
    return (this.#marks.get(diffId) ?? this.#foreign.get(diffId))?.tarBytes
  }

  /**
   * The tar of a whole layer, from `offset` on.
   * @yields its bytes, not verified
   * @throws NOT_FOUND, STORAGE_CORRUPT
   */
  async *tar(diffId: Digest, offset = 0): AsyncGenerator<Uint8Array, void> {
    yield* (await this.open(diffId)).tar(offset)
  }

  /** A whole layer, to read its chunks or its tar. @throws NOT_FOUND, STORAGE_CORRUPT */
  open(diffId: Digest): Promise<StoredLayer> {
    if (!this.isWhole(diffId)) {
      return Promise.reject(new SwarmError('NOT_FOUND', `layer ${diffId}: is not whole here`))
    }
    const opened =
      this.#opened.get(diffId) ??
      StoredLayer.open({
        directory: `${this.#directory}/${digestHex(diffId)}`,
        filesDirectory: this.filesOf(diffId),
      })
    this.#opened.set(diffId, opened)
    opened.catch(() => this.#opened.delete(diffId))
    return opened
  }

  /** The overlayfs lower directory of a layer. */
  filesOf(diffId: Digest): string {
    return `${this.#directory}/${digestHex(diffId)}/${FILES_NAME}`
  }

  /** Unpacks a layer unless it is there; callers at the same time share the work. */
  ensure(source: LayerSource, signal?: AbortSignal): Promise<void> {
    if (this.has(source.diffId)) return Promise.resolve()
    const work = (shared: AbortSignal): Promise<void> => this.#unpack(source, shared)
    return this.#work.run(`layer ${source.diffId}`, work, signal)
  }

  /**
   * Makes a layer whole that an older release unpacked, from a blob that is still here. Its files
   * stay as they are. Archives that replace files of their own are left alone.
   */
  async describe(source: LayerSource, signal: AbortSignal): Promise<void> {
    const mark = this.#marks.get(source.diffId)
    if (mark === undefined || mark.tarBytes !== undefined) return
    const directory = `${this.#directory}/${digestHex(source.diffId)}`
    const fresh = `${this.#directory}/new-${this.#temporaryName()}`
    try {
      await mkdir(fresh, { mode: DIRECTORY_MODE })
      const target = {
        directory: this.filesOf(source.diffId),
        descriptionDirectory: fresh,
        isThere: true,
        limits: this.#limits,
      }
      const { tarBytes } = await unpackLayer(this.#components.clock, source, target, signal)
      for (const name of tarBytes === undefined ? [] : Object.keys(DESCRIPTION_FILES)) {
        await rename(`${fresh}/${name}`, `${directory}/${name}`)
      }
      const next = { ...mark, ...(tarBytes === undefined ? { needsBlob: true } : { tarBytes }) }
      await this.#writeMark(directory, next)
      this.#marks.set(source.diffId, next)
      this.#components.log.info({ layer: source.diffId, tarBytes }, 'layer described')
    } catch (error) {
      throw asStorageError(`layer ${source.diffId}`, error)
    } finally {
      await rm(fresh, { recursive: true, force: true })
    }
  }

  /** Deletes a layer. Idempotent. */
  async delete(diffId: Digest): Promise<void> {
    this.#marks.delete(diffId)
    this.#foreign.delete(diffId)
    this.#opened.delete(diffId)
    const doomed = `${this.#directory}/old-${this.#temporaryName()}`
    try {
      await rename(`${this.#directory}/${digestHex(diffId)}`, doomed)
    } catch (error) {
      if (systemCode(error) === 'ENOENT') return
      throw asStorageError(`layer ${diffId}`, error)
    }
    await rm(doomed, { recursive: true, force: true })
  }

  /** Stops all unpacking. */
  close(): Promise<void> {
    return this.#work.close()
  }

  async #adopt(name: string): Promise<void> {
    const diffId = digestFromHex(name)
    const mark = isDigest(diffId) ? await this.#readMark(diffId) : undefined
    // A layer that was unpacked without root has other owners and marks than one with root.
    const isOwn = mark?.mode === unpackMode()
    if (isDigest(diffId) && mark !== undefined && (isOwn || mark.tarBytes !== undefined)) {
      const marks = isOwn ? this.#marks : this.#foreign
      marks.set(diffId, mark)
      return
    }
    this.#components.log.info({ layer: name }, 'incomplete layer deleted')
    await rm(`${this.#directory}/${name}`, { recursive: true, force: true })
  }

  async #readMark(diffId: Digest): Promise<Mark | undefined> {
    let text: string
    try {
      text = await readFile(`${this.#directory}/${digestHex(diffId)}/${MARK_NAME}`, 'utf8')
    } catch (error) {
      if (systemCode(error) === 'ENOENT') return undefined
      throw asStorageError(`layer ${diffId}`, error)
    }
    const mark = markSchema.safeParse(maybeJson(text))
    return mark.success && mark.data.diffId === diffId ? mark.data : undefined
  }

  async #unpack(source: LayerSource, signal: AbortSignal): Promise<void> {
    const directory = `${this.#directory}/new-${this.#temporaryName()}`
    const started = this.#components.clock.monotonicMs()
    try {
      await mkdir(directory, { mode: DIRECTORY_MODE })
      await mkdir(`${directory}/${FILES_NAME}`)
      // Not mkdir's mode: the daemon's umask must not shut the container's users out of `/`.
      await chmod(`${directory}/${FILES_NAME}`, FILES_MODE)
      const target = {
        directory: `${directory}/${FILES_NAME}`,
        descriptionDirectory: directory,
        limits: this.#limits,
      }
      const { impliedDirectories, tarBytes, ...summary } = await unpackLayer(
        this.#components.clock,
        source,
        target,
        signal,
      )
      const mark: Mark = {
        version: summary.plainMarks === 0 ? MOUNTABLE_VERSION : PLAIN_VERSION,
        diffId: source.diffId,
        mode: unpackMode(),
        entries: summary.entries,
        sizeBytes: summary.sizeBytes,
        ...(tarBytes === undefined ? { needsBlob: true } : { tarBytes }),
        ...(impliedDirectories.length === 0 ? {} : { impliedDirectories }),
      }
      if (tarBytes === undefined) {
        for (const name of Object.keys(DESCRIPTION_FILES)) await rm(`${directory}/${name}`)
      }
      await this.#publish(directory, source.diffId, mark)
      const durationMs = Math.round(this.#components.clock.monotonicMs() - started)
      const fields = { layer: source.diffId, tarBytes, ...summary, durationMs }
      this.#components.log.info(fields, 'layer unpacked')
    } catch (error) {
      throw asStorageError(`layer ${source.diffId}`, error)
    } finally {
      await rm(directory, { recursive: true, force: true })
    }
  }

  async #publish(directory: string, diffId: Digest, mark: Mark): Promise<void> {
    await this.#writeMark(directory, mark)
    if (this.#foreign.has(diffId)) await this.delete(diffId)
    try {
      await rename(directory, `${this.#directory}/${digestHex(diffId)}`)
    } catch (error) {
      // Someone else was first, after an abort and a new start: theirs is as good.
      const code = systemCode(error)
      if (code !== 'ENOTEMPTY' && code !== 'EEXIST') throw error
      if (!this.has(diffId)) throw new SwarmError('INTERNAL', `layer ${diffId}: unknown directory`)
    }
    await syncPath(this.#directory)
    this.#marks.set(diffId, mark)
  }

  async #writeMark(directory: string, mark: Mark): Promise<void> {
    await writeFileDurably(`${directory}/${MARK_NAME}`, Buffer.from(JSON.stringify(mark)))
  }

  #temporaryName(): string {
    return Buffer.from(this.#components.random.bytes(TEMPORARY_NAME_BYTES)).toString('hex')
  }
}

function maybeJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}
