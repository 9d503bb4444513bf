/**
 * Stores unpacked layers in `<directory>/layers/<hex of the diff_id>/`. Each has `diff/` (the
 * files, used as an overlayfs lower directory), `layer.json` (the completion marker) and the data
 * needed to reassemble its tar (`chunks/stored-layer.ts`). A layer with that data is *indexed* and
 * does not need a blob.
 *
 * Invariants: a layer is unpacked into `layers/new-<random>` and synced. Its marker is then written
 * and synced, and only then is the directory renamed into place, so a directory named after a
 * digest is always complete. Directories that a crash left under another name or without a marker
 * are deleted on open. Layers are immutable and shared by images and containers. The directories
 * above `diff/` have mode 0700, which keeps host users away from setuid files in images.
 *
 * A damaged layer stays in place until its replacement is complete. It is then renamed to
 * `<hex>.damaged` and kept for as long as the layer, because containers may be running on it. If
 * the replacement is damaged too, the earlier version moves into it before it is set aside.
 */
import { existsSync } from 'node:fs'
import { chmod, mkdir, readdir, rename, rm } from 'node:fs/promises'
import * as z from 'zod'
import { DAMAGED_SUFFIX, setAside, unlessDamaged } from '../../base/damaged-file.ts'
import { BoundedMap } from '../../base/bounded-map.ts'
import {
  SwarmError,
  asStorageError,
  systemErrorCode,
  hasErrno,
  ignoreErrno,
  isSwarmError,
} from '../../base/errors.ts'
import { digestHex, digestFromHex, isDigest, type Digest } from '../oci/digest.ts'
import { syncPath, writeFileDurably } from '../../base/durable-file.ts'
import { StoredLayer } from '../chunks/stored-layer.ts'
import { SingleFlight } from '../single-flight.ts'
import { INDEX_FILES } from '../unpack/protocol.ts'
import { unpackLayer, unpackMode } from '../unpack/layer-unpacker.ts'
import type { LayerSource, UnpackLimits } from '../unpack/layer-unpacker.ts'
import { readTextFile } from '../../base/json-file.ts'
import { tryParseJson } from '../../base/json.ts'
import type { BaseComponents } from '../../base/components.ts'
import { cleanUp, discardTree, type CleanUpComponents } from '../../host/clean-ups.ts'

const MARKER_NAME = 'layer.json'
/**
 * Marker versions. In version 1, overlayfs can mount the layer. In version 2, its whiteouts are
 * plain `.wh.` files, so it must be copied.
 */
const MOUNTABLE_VERSION = 1
const COPY_ONLY_VERSION = 2
const FILES_NAME = 'diff'
const TEMPORARY_NAME_BYTES = 8
const DIRECTORY_MODE = 0o700
const FILES_MODE = 0o755
/**
 * Number of layer indexes cached in memory. Each can take several hundred kilobytes, which matters
 * on single-board computers.
 */
const CACHED_LAYERS_MAX = 6

const markerSchema = z.object({
  version: z.union([z.literal(MOUNTABLE_VERSION), z.literal(COPY_ONLY_VERSION)]),
  diffId: z.string(),
  mode: z.enum(['overlay', 'user']),
  entries: z.int().nonnegative(),
  sizeBytes: z.int().nonnegative(),
  impliedDirectories: z.array(z.string()).readonly().optional(),
  tarBytes: z.int().nonnegative().optional(),
  /** True if indexing was attempted but the tar cannot be reproduced from the files. */
  needsBlob: z.boolean().optional(),
})
type Marker = z.infer<typeof markerSchema>

type Components = BaseComponents & CleanUpComponents

/** The unpacked layers of this node. */
export class LayerStore {
  readonly #components: Components
  readonly #directory: string
  readonly #limits: UnpackLimits
  readonly #unpacks = new SingleFlight<void>()
  /** Complete layers by diff_id. */
  readonly #markers = new Map<Digest, Marker>()
  /**
   * The tar sizes of indexed layers whose marker is damaged, or that were unpacked as root while
   * this daemon is rootless, or vice versa. They can only be used to unpack them again.
   */
  readonly #tarOnly = new Map<Digest, number>()
  /** The layers to replace. If only its index is damaged, a layer keeps its marker and can run. */
  readonly #damaged = new Set<Digest>()
  readonly #unverified = new Set<Digest>()
  /** Recently read indexed layers, least recently used first. */
  readonly #cache = new BoundedMap<Digest, Promise<StoredLayer>>(CACHED_LAYERS_MAX)

  private constructor(components: Components, directory: string, limits: UnpackLimits) {
    this.#components = components
    this.#directory = `${directory}/layers`
    this.#limits = limits
  }

  /** Opens the store and deletes incomplete layers. */
  static async open(
    components: Components,
    options: { readonly directory: string; readonly limits: UnpackLimits },
  ): Promise<LayerStore> {
    const store = new LayerStore(components, options.directory, options.limits)
    await mkdir(store.#directory, { recursive: true, mode: DIRECTORY_MODE })
    for (const name of await readdir(store.#directory)) await store.#loadExisting(name)
    return store
  }

  /** Whether a layer is unpacked and not known to be damaged. */
  has(diffId: Digest): boolean {
    return this.#markers.has(diffId) && !this.isDamaged(diffId)
  }

  isDamaged(diffId: Digest): boolean {
    return this.#damaged.has(diffId)
  }

  /** Checks a layer's index and the sizes of its files, once in the lifetime of the store. */
  async verify(diffId: Digest, signal?: AbortSignal): Promise<void> {
    if (!this.#unverified.has(diffId)) return
    const work = (shared: AbortSignal): Promise<void> => this.#verifyFiles(diffId, shared)
    await this.#unpacks.run(`check of layer ${diffId}`, work, signal)
    this.#unverified.delete(diffId)
  }

  /** Returns the total size of the layer's files in bytes, or undefined if it is not unpacked. */
  sizeOf(diffId: Digest): number | undefined {
    return this.#markers.get(diffId)?.sizeBytes
  }

  /** Returns every layer that uses disk space. */
  diffIds(): readonly Digest[] {
    return [...new Set([...this.#markers.keys(), ...this.#tarOnly.keys(), ...this.#damaged])]
  }

  /** Whether the layer's whiteouts are in overlayfs format. */
  isMountable(diffId: Digest): boolean {
    return this.#markers.get(diffId)?.version === MOUNTABLE_VERSION
  }

  /**
   * Returns the directories that contain files but have no entry of their own in the layer's
   * archive (`inherited-attributes.ts`).
   */
  impliedDirectoriesOf(diffId: Digest): readonly string[] {
    return this.#markers.get(diffId)?.impliedDirectories ?? []
  }

  /** Returns the layers whose tar can be reproduced. */
  indexedLayers(): readonly Digest[] {
    return this.diffIds().filter((diffId) => this.isIndexed(diffId))
  }

  /** Whether the layer's tar can be reproduced from its files. */
  isIndexed(diffId: Digest): boolean {
    return this.tarSize(diffId) !== undefined
  }

  /** Whether an older release unpacked the layer and indexing has not been attempted yet. */
  needsIndexing(diffId: Digest): boolean {
    const marker = this.#markers.get(diffId)
    return marker !== undefined && marker.tarBytes === undefined && marker.needsBlob !== true
  }

  /** Returns the tar size of an indexed layer. */
  tarSize(diffId: Digest): number | undefined {
    return this.has(diffId) ? this.unpackedTarSize(diffId) : this.#tarOnly.get(diffId)
  }

  /** Returns the tar size of a layer that containers can run on, even if its index is damaged. */
  unpackedTarSize(diffId: Digest): number | undefined {
    return this.#markers.get(diffId)?.tarBytes
  }

  /**
   * Streams the tar of an indexed layer, starting at `offset`.
   * @yields unverified bytes
   * @throws NOT_FOUND, STORAGE_CORRUPT
   */
  async *tar(diffId: Digest, offset = 0): AsyncGenerator<Uint8Array, void> {
    yield* (await this.open(diffId)).tar(offset)
  }

  /**
   * Opens an indexed layer to read its chunks or its tar.
   * @throws NOT_FOUND, STORAGE_CORRUPT
   */
  open(diffId: Digest): Promise<StoredLayer> {
    if (!this.isIndexed(diffId)) {
      return Promise.reject(
        new SwarmError('NOT_FOUND', `layer ${diffId}: not indexed on this node`),
      )
    }
    const opened = this.#cache.get(diffId) ?? this.#openStored(diffId)
    this.#cache.set(diffId, opened)
    opened.catch((error: unknown) => {
      this.#cache.delete(diffId)
      if (isSwarmError(error, 'STORAGE_CORRUPT') && this.isIndexed(diffId))
        this.#onDamage(diffId, 'index, places or rest')
    })
    return opened
  }

  /** The overlayfs lower directory of a layer. */
  filesDirectory(diffId: Digest): string {
    return `${this.#pathOf(diffId)}/${FILES_NAME}`
  }

  /** Unpacks a layer unless it is already present. Concurrent callers share the work. */
  ensure(source: LayerSource, signal?: AbortSignal): Promise<void> {
    if (this.has(source.diffId)) return Promise.resolve()
    const work = (shared: AbortSignal): Promise<void> => this.#unpack(source, shared)
    return this.#unpacks.run(`layer ${source.diffId}`, work, signal)
  }

  /**
   * Indexes a layer that an older release unpacked, using its remaining blob. The unpacked files
   * are not modified. An archive that overwrites its own files cannot be indexed.
   */
  async buildIndex(source: LayerSource, signal: AbortSignal): Promise<void> {
    const marker = this.#markers.get(source.diffId)
    if (marker === undefined || marker.tarBytes !== undefined) return
    const directory = this.#pathOf(source.diffId)
    const temporary = `${this.#directory}/new-${this.#temporaryName()}`
    try {
      await mkdir(temporary, { mode: DIRECTORY_MODE })
      const target = {
        directory: this.filesDirectory(source.diffId),
        indexDirectory: temporary,
        indexOnly: true,
        limits: this.#limits,
      }
      const { tarBytes } = await unpackLayer(this.#components.clock, source, target, signal)
      for (const name of tarBytes === undefined ? [] : Object.keys(INDEX_FILES)) {
        await rename(`${temporary}/${name}`, `${directory}/${name}`)
      }
      const next = { ...marker, ...(tarBytes === undefined ? { needsBlob: true } : { tarBytes }) }
      await this.#writeMarker(directory, next)
      this.#markers.set(source.diffId, next)
      this.#components.log.info({ layer: source.diffId, tarBytes }, 'layer indexed')
    } catch (error) {
      throw asStorageError(`layer ${source.diffId}`, error)
    } finally {
      await cleanUp(this.#components, temporary)
    }
  }

  /** Deletes a layer. Idempotent. */
  async delete(diffId: Digest): Promise<void> {
    this.#forget(diffId)
    await discardTree(this.#components, this.#pathOf(diffId) + DAMAGED_SUFFIX)
    const trash = `${this.#directory}/old-${this.#temporaryName()}`
    try {
      await rename(this.#pathOf(diffId), trash)
    } catch (error) {
      if (hasErrno(error, 'ENOENT')) return
      throw asStorageError(`layer ${diffId}`, error)
    }
    await cleanUp(this.#components, trash)
  }

  /** Stops all unpacking and checking. */
  close(): Promise<void> {
    return this.#unpacks.close()
  }

  async #loadExisting(name: string): Promise<void> {
    const path = `${this.#directory}/${name}`
    const diffId = digestFromHex(name.replace(DAMAGED_SUFFIX, ''))
    if (isDigest(diffId) && name.endsWith(DAMAGED_SUFFIX)) {
      // A crash came before the replacement was moved in. The collector must know of the layer.
      if (!existsSync(this.#pathOf(diffId))) this.#damaged.add(diffId)
    } else if (!isDigest(diffId) || !(await this.#maybeLoad(diffId))) {
      this.#components.log.info({ layer: name }, 'incomplete layer deleted')
      // By the time of a retry, the layer may have been unpacked again.
      await cleanUp(
        this.#components,
        path,
        async () => this.#markers.has(diffId) || discardTree(this.#components, path),
      )
    }
  }

  async #maybeLoad(diffId: Digest): Promise<boolean> {
    const text = await readTextFile(`${this.#pathOf(diffId)}/${MARKER_NAME}`)
    if (text === undefined) return false
    const marker = markerSchema.safeParse(tryParseJson(text)).data
    if (marker?.diffId !== diffId) {
      this.#onDamage(diffId, MARKER_NAME)
      const stored = await this.#openStored(diffId).catch(unlessDamaged)
      const tarBytes = stored?.index.sizes.reduce((sum, size) => sum + size, 0)
      if (tarBytes !== undefined) this.#tarOnly.set(diffId, tarBytes)
    } else if (marker.mode === unpackMode()) this.#markers.set(diffId, marker)
    // Owners and whiteouts differ between layers unpacked with and without root.
    else if (marker.tarBytes === undefined) return false
    else this.#tarOnly.set(diffId, marker.tarBytes)
    this.#unverified.add(diffId)
    return true
  }

  async #verifyFiles(diffId: Digest, signal: AbortSignal): Promise<void> {
    if (!this.isIndexed(diffId)) return
    const stored = await this.open(diffId).catch(unlessDamaged)
    // An idle node should not keep indexes in memory.
    this.#cache.delete(diffId)
    const file = await stored?.findTruncatedFile(signal)
    if (file === undefined) return
    this.#markers.delete(diffId)
    this.#onDamage(diffId, `${FILES_NAME}/${file}`)
  }

  #onDamage(diffId: Digest, file: string): void {
    this.#damaged.add(diffId)
    this.#tarOnly.delete(diffId)
    const fields = { path: this.#pathOf(diffId), file }
    this.#components.log.warn(fields, 'a layer is damaged and will be replaced')
  }

  #forget(diffId: Digest): void {
    const tables = [this.#markers, this.#tarOnly, this.#damaged, this.#unverified, this.#cache]
    for (const table of tables) table.delete(diffId)
  }

  #openStored(diffId: Digest): Promise<StoredLayer> {
    const filesDirectory = this.filesDirectory(diffId)
    return StoredLayer.open({ directory: this.#pathOf(diffId), filesDirectory })
  }

  async #unpack(source: LayerSource, signal: AbortSignal): Promise<void> {
    const directory = `${this.#directory}/new-${this.#temporaryName()}`
    const startedMs = this.#components.clock.monotonicMs()
    try {
      await mkdir(directory, { mode: DIRECTORY_MODE })
      await mkdir(`${directory}/${FILES_NAME}`)
      // Use chmod, so that the daemon's umask cannot lock container users out of `/`.
      await chmod(`${directory}/${FILES_NAME}`, FILES_MODE)
      const target = {
        directory: `${directory}/${FILES_NAME}`,
        indexDirectory: directory,
        limits: this.#limits,
      }
      const { impliedDirectories, tarBytes, ...summary } = await unpackLayer(
        this.#components.clock,
        source,
        target,
        signal,
      )
      const marker: Marker = {
        version: summary.plainMarks === 0 ? MOUNTABLE_VERSION : COPY_ONLY_VERSION,
        diffId: source.diffId,
        mode: unpackMode(),
        entries: summary.entries,
        sizeBytes: summary.sizeBytes,
        ...(tarBytes === undefined ? { needsBlob: true } : { tarBytes }),
        ...(impliedDirectories.length === 0 ? {} : { impliedDirectories }),
      }
      if (tarBytes === undefined) {
        for (const name of Object.keys(INDEX_FILES)) await rm(`${directory}/${name}`)
      }
      await this.#publish(directory, source.diffId, marker)
      const durationMs = Math.round(this.#components.clock.monotonicMs() - startedMs)
      const fields = { layer: source.diffId, tarBytes, ...summary, durationMs }
      this.#components.log.info(fields, 'layer unpacked')
    } catch (error) {
      throw asStorageError(`layer ${source.diffId}`, error)
    } finally {
      await cleanUp(this.#components, directory)
    }
  }

  async #publish(directory: string, diffId: Digest, marker: Marker): Promise<void> {
    await this.#writeMarker(directory, marker)
    if (this.isDamaged(diffId)) {
      const path = this.#pathOf(diffId)
      this.#markers.delete(diffId)
      await rename(path + DAMAGED_SUFFIX, `${path}/earlier`).catch(ignoreErrno('ENOENT'))
      await setAside(this.#components.log, path, 'the layer has been replaced')
      this.#forget(diffId)
    } else if (this.#tarOnly.has(diffId)) await this.delete(diffId)
    try {
      await rename(directory, this.#pathOf(diffId))
    } catch (error) {
      // An aborted unpack and its retry can race. Both produce the same layer.
      const code = systemErrorCode(error)
      if (code !== 'ENOTEMPTY' && code !== 'EEXIST') throw error
      if (!this.has(diffId)) throw new SwarmError('INTERNAL', `layer ${diffId}: unknown directory`)
    }
    await syncPath(this.#directory)
    this.#markers.set(diffId, marker)
  }

  async #writeMarker(directory: string, marker: Marker): Promise<void> {
    await writeFileDurably(`${directory}/${MARKER_NAME}`, Buffer.from(JSON.stringify(marker)))
  }

  #pathOf(diffId: Digest): string {
    return `${this.#directory}/${digestHex(diffId)}`
  }

  #temporaryName(): string {
    return Buffer.from(this.#components.random.bytes(TEMPORARY_NAME_BYTES)).toString('hex')
  }
}
