/** Blobs that are being written to the content store, and the limits for reading any blob. */
import { createHash, type Hash } from 'node:crypto'
import { constants, createReadStream } from 'node:fs'
import { open, readFile, rm, type FileHandle } from 'node:fs/promises'
import { setImmediate } from 'node:timers/promises'
import { syncPath } from '../../base/durable-file.ts'
import { SwarmError, asStorageError } from '../../base/errors.ts'
import { digestFromHex, type Digest } from '../oci/digest.ts'
import type { DiskReserve } from './disk-reserve.ts'
import { writeAt } from './write-at.ts'

/** @limit images Manifest, index or image config. These are read into memory, as in Docker. */
export const MAX_DOCUMENT_BYTES = 4 << 20

/** Returns the error for a document larger than {@link MAX_DOCUMENT_BYTES}. */
export function documentTooLarge(subject: string): SwarmError {
  const reason = `too large for a manifest or config; the limit is ${MAX_DOCUMENT_BYTES} bytes`
  return new SwarmError('INVALID_ARGUMENT', `${subject}: ${reason}`)
}

const ZEROS = new Uint8Array(64 * 1024)

export const READ_BYTES = 1 << 18

/** A blob that is being written. Finish with `ContentStore.commit` or {@link discard}. */
export class StagedBlob {
  readonly path: string
  readonly #handle: FileHandle
  readonly #reserve: DiskReserve
  #hash: Hash = createHash('sha256')
  #sizeBytes = 0
  #digest: Digest | undefined
  #isOpen = true

  constructor(path: string, handle: FileHandle, reserve: DiskReserve) {
    this.path = path
    this.#handle = handle
    this.#reserve = reserve
  }

  /** Opens the file at `path` to append to its content, and creates it if it is missing. */
  static async resume(path: string, reserve: DiskReserve): Promise<StagedBlob> {
    const handle = await open(path, constants.O_RDWR | constants.O_CREAT, 0o600)
    const blob = new StagedBlob(path, handle, reserve)
    try {
      for await (const chunk of blob.read()) {
        blob.#hash.update(chunk)
        blob.#sizeBytes += chunk.length
      }
      return blob
    } catch (error) {
      await blob.discard()
      throw error
    }
  }

  get sizeBytes(): number {
    return this.#sizeBytes
  }

  /** The digest of the content. Nothing can be appended after this getter has been called. */
  get digest(): Digest {
    this.#digest ??= digestFromHex(this.#hash.digest('hex'))
    return this.#digest
  }

  /** @throws STORAGE_FULL */
  async append(bytes: Uint8Array): Promise<void> {
    await this.#reserve.consume(bytes.length)
    this.#hash.update(bytes)
    const position = this.#sizeBytes
    this.#sizeBytes += bytes.length
    try {
      await writeAt(this.#handle, bytes, position)
    } catch (error) {
      throw asStorageError('blob', error)
    }
  }

  /** Empties the blob so that it can be written again. */
  async clear(): Promise<void> {
    this.#hash = createHash('sha256')
    this.#digest = undefined
    this.#sizeBytes = 0
    await this.#handle.truncate(0)
  }

  /** Appends zeros as a hole, which uses no disk space. */
  async appendHole(sizeBytes: number): Promise<void> {
    for (let remaining = sizeBytes; remaining > 0; remaining -= ZEROS.length) {
      this.#hash.update(ZEROS.subarray(0, Math.min(remaining, ZEROS.length)))
      // Yield to the event loop, since a hole may be gigabytes long.
      await setImmediate()
    }
    this.#sizeBytes += sizeBytes
    await this.#handle.truncate(this.#sizeBytes)
  }

  /** Returns the content, or undefined if it is too large for a document. */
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

  /** Returns up to `length` bytes from the start. */
  async head(length: number): Promise<Uint8Array> {
    const handle = await open(this.path, 'r')
    try {
      const { buffer, bytesRead } = await handle.read(Buffer.alloc(length), 0, length, 0)
      return buffer.subarray(0, bytesRead)
    } finally {
      await handle.close()
    }
  }

  /** Closes the file. The content is then complete but not yet durable. */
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

  /** Deletes the staged file. Idempotent. */
  async discard(): Promise<void> {
    await this.seal()
    await rm(this.path, { force: true })
  }
}
