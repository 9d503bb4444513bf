/**
 * Blobs by digest: `<directory>/blobs/sha256/<hex>`, as in an OCI layout.
 *
 * Invariants: a file under `blobs/` is complete and was hashed while it was written; it is made by
 * write → fsync → rename → fsync of the directory; what is in `ingest/` belongs to a running
 * process or is rubbish of a crash, deleted on open. Everything else (manifests, tags, layers) can
 * be checked against these names. The plain tar of a layer is a blob, too, which `layer-store.ts`
 * gives back from the layer's files.
 */
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { mkdir, open, readFile, readdir, rename, rm, stat } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import type { Hash } from 'node:crypto'
import { setImmediate as turn } from 'node:timers/promises'
import { SwarmError } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { DiskRoom } from './disk-reserve.ts'
import { digestHex, digestFromHex, isDigest, sha256 } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { syncPath } from '../../base/durable-file.ts'
import { asStorageError, systemCode } from '../../base/storage-error.ts'
import { writeAt } from './write-at.ts'

/** Largest blob that is read into memory: manifests, indexes, configs (Docker's limit is 4 MiB). */
export const MAX_DOCUMENT_BYTES = 4 << 20

/** The refusal of what is larger than {@link MAX_DOCUMENT_BYTES}. */
export function documentTooLarge(subject: string): SwarmError {
  const what = `too large for a manifest or config; the limit is ${MAX_DOCUMENT_BYTES} bytes`
  return new SwarmError('INVALID_ARGUMENT', `${subject}: ${what}`)
}

const ZEROS = new Uint8Array(1 << 20)

/** Bytes of one read. */
const READ_BYTES = 1 << 18

/** Bytes of randomness in the name of a temporary file. */
const TEMPORARY_NAME_BYTES = 8

/** Layers that are kept so that their tars can be had again. */
interface KeptLayers {
  /** Undefined: not here. */
  tarBytesOf(diffId: Digest): number | undefined
  tar(diffId: Digest, offset: number): AsyncIterable<Uint8Array>
}

/** What the store needs of its surroundings. */
interface ContentComponents {
  readonly random: Random
  readonly layers?: KeptLayers
}

/** The blobs of this node. */
export class ContentStore {
  readonly #blobs: string
  readonly #ingest: string
  readonly #random: Random
  readonly #room: DiskRoom
  readonly #layers: KeptLayers | undefined
  /** Size in bytes of each complete blob. */
  readonly #sizes = new Map<Digest, number>()

  private constructor({ random, layers }: ContentComponents, directory: string) {
    this.#random = random
    this.#layers = layers
    this.#room = new DiskRoom(directory)
    this.#blobs = `${directory}/blobs/sha256`
    this.#ingest = `${directory}/ingest`
  }

  /** Opens the store, deletes what a crash left half-written. */
  static async open(
    components: ContentComponents,
    { directory }: { readonly directory: string },
  ): Promise<ContentStore> {
    const store = new ContentStore(components, directory)
    await rm(store.#ingest, { recursive: true, force: true })
    await mkdir(store.#ingest, { recursive: true, mode: 0o700 })
    await mkdir(store.#blobs, { recursive: true, mode: 0o700 })
    for (const name of await readdir(store.#blobs)) {
      const digest = digestFromHex(name)
      if (!isDigest(digest)) continue
      store.#sizes.set(digest, (await stat(store.#path(digest))).size)
    }
    return store
  }

  has(digest: Digest): boolean {
    return this.sizeOf(digest) !== undefined
  }

  /** Size in bytes, undefined if the blob is not here. */
  sizeOf(digest: Digest): number | undefined {
    return this.#sizes.get(digest) ?? this.#layers?.tarBytesOf(digest)
  }

  /** Digests of what has a file of its own, in no order. */
  digests(): readonly Digest[] {
    return [...this.#sizes.keys()]
  }

  /**
   * Streams a blob from `offset`.
   * @yields its bytes, not verified: the reader hashes
   * @throws NOT_FOUND, INTERNAL
   */
  async *read(digest: Digest, offset = 0): AsyncGenerator<Uint8Array, void> {
    if (!this.has(digest)) throw missing(digest)
    if (this.#layers !== undefined && !this.#sizes.has(digest)) {
      yield* this.#layers.tar(digest, offset)
      return
    }
    const stream = createReadStream(this.#path(digest), {
      start: offset,
      highWaterMark: READ_BYTES,
    })
    try {
      for await (const chunk of stream) yield chunk as Uint8Array
    } catch (error) {
      throw this.#readError(digest, error)
    }
  }

  /** A small blob, verified. @throws NOT_FOUND, INVALID_ARGUMENT (too large), STORAGE_CORRUPT */
  async document(digest: Digest): Promise<Uint8Array> {
    const size = this.#sizes.get(digest)
    if (size === undefined) throw missing(digest)
    if (size > MAX_DOCUMENT_BYTES) {
      throw documentTooLarge(`blob ${digest}`)
    }
    let bytes: Uint8Array
    try {
      bytes = await readFile(this.#path(digest))
    } catch (error) {
      throw this.#readError(digest, error)
    }
    if (sha256(bytes) !== digest) {
      throw new SwarmError('STORAGE_CORRUPT', `blob ${digest}: content does not match its digest`)
    }
    return bytes
  }

  /** Before a blob of this size is fetched. @throws STORAGE_FULL */
  assertRoomFor(sizeBytes: number): Promise<void> {
    return this.#room.assertFor(sizeBytes)
  }

  /** A new blob, whose bytes come one by one. @throws STORAGE_FULL */
  async stage(): Promise<StagedBlob> {
    const name = Buffer.from(this.#random.bytes(TEMPORARY_NAME_BYTES)).toString('hex')
    const path = `${this.#ingest}/${name}`
    try {
      return new StagedBlob(path, await open(path, 'wx+', 0o600), this.#room)
    } catch (error) {
      throw asStorageError('blob', error)
    }
  }

  /** Stores a small blob, durably. @throws STORAGE_FULL */
  async add(bytes: Uint8Array): Promise<Digest> {
    const blob = await this.stage()
    try {
      await blob.append(bytes)
      return await this.commit(blob)
    } finally {
      await blob.discard()
    }
  }

  /** Makes a staged blob part of the store, durably. @throws STORAGE_FULL */
  async commit(blob: StagedBlob): Promise<Digest> {
    const { digest, sizeBytes } = blob
    try {
      await blob.sync()
      await rename(blob.path, this.#path(digest))
      await syncPath(this.#blobs)
    } catch (error) {
      await blob.discard()
      throw asStorageError(`blob ${digest}`, error)
    }
    this.#sizes.set(digest, sizeBytes)
    return digest
  }

  /** Deletes a blob. Idempotent. */
  async delete(digest: Digest): Promise<void> {
    this.#sizes.delete(digest)
    await rm(this.#path(digest), { force: true })
  }

  #path(digest: Digest): string {
    return `${this.#blobs}/${digestHex(digest)}`
  }

  #readError(digest: Digest, error: unknown): SwarmError {
    if (systemCode(error) !== 'ENOENT') return asStorageError(`blob ${digest}`, error)
    this.#sizes.delete(digest)
    return missing(digest)
  }
}

/** Bytes on their way into the store. Ends by `ContentStore.commit` or {@link discard}. */
export class StagedBlob {
  readonly path: string
  readonly #handle: FileHandle
  readonly #room: DiskRoom
  readonly #hash: Hash = createHash('sha256')
  #sizeBytes = 0
  #digest: Digest | undefined
  #isOpen = true

  constructor(path: string, handle: FileHandle, room: DiskRoom) {
    this.path = path
    this.#handle = handle
    this.#room = room
  }

  get sizeBytes(): number {
    return this.#sizeBytes
  }

  /** Digest of what was appended; nothing can be appended after this was asked. */
  get digest(): Digest {
    this.#digest ??= digestFromHex(this.#hash.digest('hex'))
    return this.#digest
  }

  /** Adds bytes at the end. @throws STORAGE_FULL */
  async append(bytes: Uint8Array): Promise<void> {
    await this.#room.take(bytes.length)
    this.#hash.update(bytes)
    const position = this.#sizeBytes
    this.#sizeBytes += bytes.length
    try {
      await writeAt(this.#handle, bytes, position)
    } catch (error) {
      throw asStorageError('blob', error)
    }
  }

  /** Adds zeros at the end, which take no room on the disk. */
  async appendHole(sizeBytes: number): Promise<void> {
    for (let rest = sizeBytes; rest > 0; rest -= ZEROS.length) {
      this.#hash.update(ZEROS.subarray(0, Math.min(rest, ZEROS.length)))
      // Others have their turn: there may be gigabytes.
      await turn()
    }
    this.#sizeBytes += sizeBytes
    await this.#handle.truncate(this.#sizeBytes)
  }

  /** The content, if it is small enough for a document; else undefined. */
  async document(): Promise<Uint8Array | undefined> {
    if (this.#sizeBytes > MAX_DOCUMENT_BYTES) return undefined
    return readFile(this.path)
  }

  /**
   * Streams the content.
   * @yields its bytes
   */
  async *read(): AsyncGenerator<Uint8Array, void> {
    const stream = createReadStream(this.path, { highWaterMark: READ_BYTES })
    for await (const chunk of stream) yield chunk as Uint8Array
  }

  /** The first bytes. */
  async head(length: number): Promise<Uint8Array> {
    const handle = await open(this.path, 'r')
    try {
      const { buffer, bytesRead } = await handle.read(Buffer.alloc(length), 0, length, 0)
      return buffer.subarray(0, bytesRead)
    } finally {
      await handle.close()
    }
  }

  /** Frees the file handle; the content stays, is complete, but not durable yet. */
  async seal(): Promise<void> {
    if (!this.#isOpen) return
    this.#isOpen = false
    await this.#handle.close()
  }

  /** Makes the content durable. */
  async sync(): Promise<void> {
    await this.seal()
    await syncPath(this.path)
  }

  /** Drops it. Idempotent. */
  async discard(): Promise<void> {
    await this.seal()
    await rm(this.path, { force: true })
  }
}

function missing(digest: Digest): SwarmError {
  return new SwarmError('NOT_FOUND', `blob ${digest}: not on this node`)
}
