/**
 * A content-addressed blob store: `<directory>/blobs/sha256/<hex>`, as in an OCI layout.
 *
 * Invariants: every file under `blobs/` is complete and was hashed as it was written. It is created
 * by write → fsync → rename → directory fsync. Files in `ingest/` belong to the running process or
 * are left over from a crash, and are deleted on open. Files in `downloads/` are the unverified
 * beginnings of blobs, kept so that a download can resume. Everything else (manifests, tags,
 * layers) can be verified against the blob names. The uncompressed tar of a layer also counts as a
 * blob; `layer-store.ts` reproduces it from the layer's files.
 */
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { link, mkdir, open, readFile, readdir, rename, rm, stat } from 'node:fs/promises'
import { DAMAGED_SUFFIX, setAside } from '../../base/damaged-file.ts'
import type { Logger } from '../../base/log.ts'
import { rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError, asStorageError, hasErrno, ignoreErrno } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { DiskReserve } from './disk-reserve.ts'
import { digestHex, digestFromHex, isDigest, sha256, type Digest } from '../oci/digest.ts'
import { syncPath } from '../../base/durable-file.ts'
import { abortError } from '../single-flight.ts'
import { MAX_DOCUMENT_BYTES, READ_BYTES, StagedBlob, documentTooLarge } from './staged-blob.ts'
import { cleanUp, type CleanUpComponents } from '../../host/clean-ups.ts'
import type { DiskSpace } from '../../host/reclaimer.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** Bytes of randomness in the name of a temporary file. */
const TEMPORARY_NAME_BYTES = 8

/** Unpacked layers whose tars can be reproduced. */
interface LayerTars {
  /** Returns undefined if the layer's tar is not available. */
  tarSize(diffId: Digest): number | undefined
  tar(diffId: Digest, offset: number): AsyncIterable<Uint8Array>
}

interface ContentComponents extends CleanUpComponents {
  readonly random: Random
  readonly layers?: LayerTars
}

/** The blobs of this node. */
export class ContentStore {
  readonly #blobsDirectory: string
  readonly #ingestDirectory: string
  readonly #downloadsDirectory: string
  /** The downloads in progress. Their promises never reject. */
  readonly #downloads = new Map<Digest, Promise<unknown>>()
  readonly #components: ContentComponents
  readonly #reserve: DiskReserve
  readonly #layers: LayerTars | undefined
  /** Size in bytes of each complete blob. */
  readonly #sizes = new Map<Digest, number>()
  /** The blobs of which a damaged version has been set aside. */
  readonly #damaged = new Set<Digest>()

  private constructor(components: ContentComponents, directory: string) {
    this.#components = components
    this.#layers = components.layers
    this.#reserve = new DiskReserve(directory)
    this.#blobsDirectory = `${directory}/blobs/sha256`
    this.#ingestDirectory = `${directory}/ingest`
    this.#downloadsDirectory = `${directory}/downloads`
  }

  /** Opens the store and deletes partial files left by a crash. */
  static async open(
    components: ContentComponents,
    { directory }: { readonly directory: string },
  ): Promise<ContentStore> {
    const store = new ContentStore(components, directory)
    await mkdir(store.#ingestDirectory, { recursive: true, mode: 0o700 })
    for (const name of await readdir(store.#ingestDirectory))
      await cleanUp(components, `${store.#ingestDirectory}/${name}`)
    await mkdir(store.#blobsDirectory, { recursive: true, mode: 0o700 })
    await mkdir(store.#downloadsDirectory, { recursive: true, mode: 0o700 })
    for (const name of await readdir(store.#blobsDirectory)) {
      const digest = digestFromHex(name.replace(DAMAGED_SUFFIX, ''))
      if (!isDigest(digest)) continue
      if (name.endsWith(DAMAGED_SUFFIX)) store.#damaged.add(digest)
      else store.#sizes.set(digest, (await stat(store.pathOf(digest))).size)
    }
    return store
  }

  has(digest: Digest): boolean {
    return this.sizeOf(digest) !== undefined
  }

  /** Returns the size in bytes, or undefined if the blob is missing. */
  sizeOf(digest: Digest): number | undefined {
    return this.#sizes.get(digest) ?? this.#layers?.tarSize(digest)
  }

  /** Returns the digests of the blobs that are stored as files, in no particular order. */
  digests(): readonly Digest[] {
    return [...this.#sizes.keys()]
  }

  /**
   * Streams a blob from `offset`.
   * @yields unverified bytes, which the caller must hash
   * @throws NOT_FOUND, INTERNAL
   */
  async *read(digest: Digest, offset = 0): AsyncGenerator<Uint8Array, void> {
    if (!this.has(digest)) throw blobNotFound(digest)
    if (this.#layers !== undefined && !this.#sizes.has(digest)) {
      yield* this.#layers.tar(digest, offset)
      return
    }
    const stream = createReadStream(this.pathOf(digest), {
      start: offset,
      highWaterMark: READ_BYTES,
    })
    try {
      for await (const chunk of stream) yield chunk as Uint8Array
    } catch (error) {
      throw this.#readError(digest, error)
    }
  }

  /**
   * Reads and verifies a small blob.
   * @throws NOT_FOUND, INVALID_ARGUMENT (too large), STORAGE_CORRUPT
   */
  async document(digest: Digest): Promise<Uint8Array> {
    const size = this.#sizes.get(digest)
    if (size === undefined) throw blobNotFound(digest)
    if (size > MAX_DOCUMENT_BYTES) {
      throw documentTooLarge(`blob ${digest}`)
    }
    let bytes: Uint8Array
    try {
      bytes = await readFile(this.pathOf(digest))
    } catch (error) {
      throw this.#readError(digest, error)
    }
    if (sha256(bytes) !== digest) {
      throw new SwarmError('STORAGE_CORRUPT', `blob ${digest}: content does not match its digest`)
    }
    return bytes
  }

  /** Sets a blob aside if it does not match its digest, so that it counts as missing. */
  async maybeSetAside(digest: Digest, log: Logger): Promise<boolean> {
    if (!this.#sizes.has(digest)) return false
    const hash = createHash('sha256')
    for await (const chunk of this.read(digest)) hash.update(chunk)
    if (digestFromHex(hash.digest('hex')) === digest) return false
    await setAside(log, this.pathOf(digest), 'the blob is fetched again when it is needed')
    this.#sizes.delete(digest)
    this.#damaged.add(digest)
    return true
  }

  /** Whether a blob was set aside and has not been replaced. */
  isDamaged(digest: Digest): boolean {
    return this.#damaged.has(digest) && !this.has(digest)
  }

  /** Deletes the blobs that were set aside. */
  async collectDamaged(): Promise<void> {
    for (const digest of this.#damaged) {
      await rm(this.pathOf(digest) + DAMAGED_SUFFIX, { force: true })
      this.#damaged.delete(digest)
    }
  }

  /**
   * Checks that a blob of this size fits before it is fetched.
   * @throws STORAGE_FULL
   */
  assertSpaceFor(sizeBytes: number): Promise<void> {
    return this.#reserve.assertFits(sizeBytes)
  }

  /** Returns a reserve for {@link stage} that deletes replaceable data when it needs room. */
  reserveWith(diskSpace: DiskSpace): DiskReserve {
    return new DiskReserve(this.#ingestDirectory, diskSpace)
  }

  /**
   * Creates an empty staged blob to append to.
   * @throws STORAGE_FULL
   */
  async stage(reserve = this.#reserve): Promise<StagedBlob> {
    const name = Buffer.from(this.#components.random.bytes(TEMPORARY_NAME_BYTES)).toString('hex')
    const path = `${this.#ingestDirectory}/${name}`
    try {
      return new StagedBlob(path, await open(path, 'wx+', 0o600), reserve)
    } catch (error) {
      throw asStorageError('blob', error)
    }
  }

  /**
   * Adds a blob by calling `complete` with the part that earlier downloads left, if any. `complete`
   * must append the rest and verify the digest. If it fails, the part is kept for the next call.
   * Downloads of the same blob take turns.
   * @returns false if the store already had the blob
   * @throws STORAGE_FULL, ABORTED, or any error from `complete`
   */
  async download(
    digest: Digest,
    signal: AbortSignal,
    complete: (blob: StagedBlob) => Promise<void>,
  ): Promise<boolean> {
    for (let other; (other = this.#downloads.get(digest)) !== undefined;) {
      await rejectOnAbort(signal, other).catch(() => {
        throw abortError(`blob ${digest}`, signal)
      })
    }
    if (this.has(digest)) return false
    const running = this.#resume(digest, complete).finally(() => this.#downloads.delete(digest))
    this.#downloads.set(digest, Promise.allSettled([running]))
    await running
    return true
  }

  /** Deletes the partial downloads that are no longer needed, and returns their total size. */
  async collectDownloads(shouldKeep: (digest: Digest) => boolean): Promise<number> {
    let sizeBytes = 0
    for (const name of await readdir(this.#downloadsDirectory)) {
      const digest = digestFromHex(name)
      if (!isDigest(digest) || this.#downloads.has(digest)) continue
      if (shouldKeep(digest) && !this.has(digest)) continue
      const path = `${this.#downloadsDirectory}/${name}`
      sizeBytes += (await stat(path)).size
      await rm(path)
    }
    return sizeBytes
  }

  async #resume(digest: Digest, complete: (blob: StagedBlob) => Promise<void>): Promise<void> {
    const path = `${this.#downloadsDirectory}/${digestHex(digest)}`
    const blob = await StagedBlob.resume(path, this.#reserve).catch((error: unknown) => {
      throw asStorageError(`blob ${digest}`, error)
    })
    try {
      await complete(blob)
      await this.commit(blob)
    } finally {
      await (blob.sizeBytes === 0 ? blob.discard() : blob.seal())
    }
  }

  /** Durably stores a small blob. @throws STORAGE_FULL */
  async add(bytes: Uint8Array): Promise<Digest> {
    const blob = await this.stage()
    try {
      await blob.append(bytes)
      return await this.commit(blob)
    } finally {
      await blob.discard()
    }
  }

  /** Durably adds a staged blob to the store. @throws STORAGE_FULL */
  async commit(blob: StagedBlob): Promise<Digest> {
    const { digest, sizeBytes } = blob
    try {
      await blob.sync()
      await rename(blob.path, this.pathOf(digest))
      await syncPath(this.#blobsDirectory)
    } catch (error) {
      await blob.discard()
      throw asStorageError(`blob ${digest}`, error)
    }
    this.#sizes.set(digest, sizeBytes)
    return digest
  }

  /** Like {@link commit}, but the blob also stays staged. @throws STORAGE_FULL */
  async link(blob: StagedBlob): Promise<void> {
    const { digest, sizeBytes } = blob
    try {
      await blob.sync()
      await link(blob.path, this.pathOf(digest)).catch(ignoreErrno('EEXIST'))
      await syncPath(this.#blobsDirectory)
    } catch (error) {
      throw asStorageError(`blob ${digest}`, error)
    }
    this.#sizes.set(digest, sizeBytes)
  }

  /** Deletes a blob. Idempotent. */
  async delete(digest: Digest): Promise<void> {
    this.#sizes.delete(digest)
    const path = this.pathOf(digest)
    await cleanUp(this.#components, path, async () => this.#sizes.has(digest) || removeTree(path))
  }

  pathOf(digest: Digest): string {
    return `${this.#blobsDirectory}/${digestHex(digest)}`
  }

  #readError(digest: Digest, error: unknown): SwarmError {
    if (!hasErrno(error, 'ENOENT')) return asStorageError(`blob ${digest}`, error)
    this.#sizes.delete(digest)
    return blobNotFound(digest)
  }
}

function blobNotFound(digest: Digest): SwarmError {
  return new SwarmError('NOT_FOUND', `blob ${digest}: not on this node`)
}
