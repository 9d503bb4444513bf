/**
 * Pushed blobs that are waiting for their manifest, stored as `<directory>/pushed/<hex>`. They
 * belong to no image until the manifest arrives, so the content store would garbage-collect them.
 *
 * Invariants: every file here is complete, was hashed as it arrived and survives a restart. Each
 * file is a hard link to the staged file, so the content store can take the blob over without
 * copying it. After a restart the staged file is gone, so the blob is copied and hashed again.
 */
import { createReadStream } from 'node:fs'
import { link, mkdir, readdir, rm, stat } from 'node:fs/promises'
import { buffer as bytesOf } from 'node:stream/consumers'
import { syncPath } from '../../base/durable-file.ts'
import { SwarmError, asStorageError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { MAX_DOCUMENT_BYTES, documentTooLarge } from '../storage/staged-blob.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { StagedBlob } from '../storage/staged-blob.ts'
import { digestHex, digestFromHex, isDigest, type Digest } from '../oci/digest.ts'

interface PendingBlob {
  readonly sizeBytes: number
  /** The staged file that holds the blob. Undefined after a restart. */
  readonly staged?: StagedBlob
}

/** The pushed blobs that are not part of an image yet. */
export class PendingBlobs {
  readonly #content: ContentStore
  readonly #directory: string
  readonly #blobs: Map<Digest, PendingBlob>
  /** Serialises changes, because two clients may push the same image at the same time. */
  readonly #queue = new SerialQueue()

  private constructor(
    content: ContentStore,
    directory: string,
    blobs: ReadonlyMap<Digest, PendingBlob>,
  ) {
    this.#content = content
    this.#directory = directory
    this.#blobs = new Map(blobs)
  }

  /** Loads the blobs that were pending when the previous process exited. */
  static async open(content: ContentStore, parent: string): Promise<PendingBlobs> {
    const directory = `${parent}/pushed`
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const blobs = new Map<Digest, PendingBlob>()
    for (const name of await readdir(directory)) {
      const digest = digestFromHex(name)
      if (!isDigest(digest)) continue
      blobs.set(digest, { sizeBytes: (await stat(`${directory}/${name}`)).size })
    }
    return new PendingBlobs(content, directory, blobs)
  }

  get count(): number {
    return this.#blobs.size
  }

  /** Returns the size in bytes, or undefined if the blob is not pending. */
  sizeOf(digest: Digest): number | undefined {
    return this.#blobs.get(digest)?.sizeBytes
  }

  /**
   * Streams a blob from `offset`.
   * @yields its bytes
   * @throws INTERNAL
   */
  async *read(digest: Digest, offset = 0): AsyncGenerator<Uint8Array, void> {
    const stream = createReadStream(this.#path(digest), { start: offset, highWaterMark: 1 << 18 })
    try {
      for await (const chunk of stream) yield chunk as Uint8Array
    } catch (error) {
      throw asStorageError(`blob ${digest}`, error)
    }
  }

  /**
   * Reads a small blob into memory.
   * @throws INVALID_ARGUMENT (too large), INTERNAL
   */
  async document(digest: Digest): Promise<Uint8Array> {
    if ((this.sizeOf(digest) ?? 0) > MAX_DOCUMENT_BYTES) {
      throw documentTooLarge(`blob ${digest}`)
    }
    return await bytesOf(this.read(digest))
  }

  /**
   * Takes ownership of a complete blob and stores it durably.
   * @throws STORAGE_FULL
   */
  add(staged: StagedBlob): Promise<void> {
    return this.#queue.run(() => this.#add(staged))
  }

  async #add(staged: StagedBlob): Promise<void> {
    const { digest, sizeBytes } = staged
    if (this.#blobs.has(digest)) {
      await staged.discard()
      return
    }
    try {
      await staged.sync()
      await link(staged.path, this.#path(digest))
      await syncPath(this.#directory)
    } catch (error) {
      await staged.discard()
      throw asStorageError(`blob ${digest}`, error)
    }
    this.#blobs.set(digest, { sizeBytes, staged })
  }

  /**
   * Moves a blob into the content store, where an image is about to reference it. Returns false if
   * the blob is not pending.
   * @throws STORAGE_FULL, STORAGE_CORRUPT
   */
  release(digest: Digest): Promise<boolean> {
    return this.#queue.run(() => this.#release(digest))
  }

  /** Deletes all pending blobs. */
  clear(): Promise<void> {
    return this.#queue.run(async () => {
      for (const digest of this.#blobs.keys()) await this.#delete(digest)
    })
  }

  async #release(digest: Digest): Promise<boolean> {
    const blob = this.#blobs.get(digest)
    if (blob === undefined) return false
    if (!this.#content.has(digest)) {
      // Forget the staged file first, because a failed commit deletes it.
      this.#blobs.set(digest, { sizeBytes: blob.sizeBytes })
      await this.#content.commit(blob.staged ?? (await this.#copy(digest)))
    }
    await this.#delete(digest)
    return true
  }

  async #delete(digest: Digest): Promise<void> {
    const blob = this.#blobs.get(digest)
    this.#blobs.delete(digest)
    await blob?.staged?.discard()
    await rm(this.#path(digest), { force: true })
  }

  async #copy(digest: Digest): Promise<StagedBlob> {
    const copy = await this.#content.stage()
    try {
      for await (const chunk of this.read(digest)) await copy.append(chunk)
      if (copy.digest === digest) return copy
    } catch (error) {
      await copy.discard()
      throw error
    }
    await copy.discard()
    await this.#delete(digest)
    throw new SwarmError('STORAGE_CORRUPT', `blob ${digest}: damaged on disk; push it again`)
  }

  #path(digest: Digest): string {
    return `${this.#directory}/${digestHex(digest)}`
  }
}
