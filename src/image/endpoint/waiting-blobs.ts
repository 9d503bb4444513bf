/**
 * Blobs that were pushed and wait for their manifest: `<directory>/pushed/<hex>`. Only then do they
 * belong to an image, and the content store would collect them until that.
 *
 * Invariants: a file here is complete, was hashed while it came, and outlives a restart. It is a
 * second name of the staged file, so that the content store takes it over without a copy; after a
 * restart there is this name alone, and the blob is copied and hashed again.
 */
import { createReadStream } from 'node:fs'
import { link, mkdir, readdir, rm, stat } from 'node:fs/promises'
import { buffer as bytesOf } from 'node:stream/consumers'
import { syncPath } from '../../base/durable-file.ts'
import { SwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { asStorageError } from '../../base/storage-error.ts'
import { MAX_DOCUMENT_BYTES, documentTooLarge } from '../storage/content-store.ts'
import type { ContentStore, StagedBlob } from '../storage/content-store.ts'
import { digestHex, digestOfHex, isDigest } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'

interface WaitingBlob {
  readonly sizeBytes: number
  /** Absent after a restart. */
  readonly staged?: StagedBlob
}

/** The pushed blobs of a node that no image has yet. */
export class WaitingBlobs {
  readonly #content: ContentStore
  readonly #directory: string
  readonly #blobs: Map<Digest, WaitingBlob>
  /** Two clients may push one image at the same time. */
  readonly #queue = new SerialQueue()

  private constructor(
    content: ContentStore,
    directory: string,
    blobs: ReadonlyMap<Digest, WaitingBlob>,
  ) {
    this.#content = content
    this.#directory = directory
    this.#blobs = new Map(blobs)
  }

  /** Finds what waited when the last process ended. */
  static async open(content: ContentStore, parent: string): Promise<WaitingBlobs> {
    const directory = `${parent}/pushed`
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const blobs = new Map<Digest, WaitingBlob>()
    for (const name of await readdir(directory)) {
      const digest = digestOfHex(name)
      if (!isDigest(digest)) continue
      blobs.set(digest, { sizeBytes: (await stat(`${directory}/${name}`)).size })
    }
    return new WaitingBlobs(content, directory, blobs)
  }

  get count(): number {
    return this.#blobs.size
  }

  /** Size in bytes, undefined if no such blob waits. */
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

  /** A small blob. @throws INVALID_ARGUMENT (too large), INTERNAL */
  async document(digest: Digest): Promise<Uint8Array> {
    if ((this.sizeOf(digest) ?? 0) > MAX_DOCUMENT_BYTES) {
      throw documentTooLarge(`blob ${digest}`)
    }
    return await bytesOf(this.read(digest))
  }

  /** Takes over a blob that is whole, durably. @throws STORAGE_FULL */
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
   * Hands a blob to the content store, in which an image is about to need it. Returns false if it
   * does not wait here. @throws STORAGE_FULL, STORAGE_CORRUPT
   */
  release(digest: Digest): Promise<boolean> {
    return this.#queue.run(() => this.#release(digest))
  }

  /** Deletes all. */
  clear(): Promise<void> {
    return this.#queue.run(async () => {
      for (const digest of this.#blobs.keys()) await this.#delete(digest)
    })
  }

  async #release(digest: Digest): Promise<boolean> {
    const blob = this.#blobs.get(digest)
    if (blob === undefined) return false
    if (!this.#content.has(digest)) {
      // A staged file that cannot be taken over is gone.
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
    throw new SwarmError('STORAGE_CORRUPT', `blob ${digest}: is damaged on disk; push it again`)
  }

  #path(digest: Digest): string {
    return `${this.#directory}/${digestHex(digest)}`
  }
}
