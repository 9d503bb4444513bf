/**
 * Receives executables through the API. The client first sends the index, and then only the chunks
 * that this node lacks. Chunks that have arrived survive an interruption.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError, isSwarmError, hasErrno } from '../../base/errors.ts'
import { SerialQueues } from '../../base/serial-queue.ts'
import { runBytes } from '../../image/chunks/chunk-file.ts'
import { decodeIndex, tarSizeBytes } from '../../image/chunks/layer-index.ts'
import { FRAME_BYTES_MAX, readFrames, type FrameHeader } from '../../image/chunks/transfer/frame.ts'
import { listDirectory } from '../../base/json-file.ts'
import { PartialLayer } from '../../image/chunks/transfer/partial-layer.ts'
import { verifyRun } from '../../image/chunks/transfer/verified-run.ts'
import { digestFromHex, digestHex, type Digest } from '../../image/oci/digest.ts'
import type { ExecutableFiles } from './executable-files.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

interface Components {
  readonly files: ExecutableFiles
  readonly onUse: (digest: Digest) => void
  /** Fetches an executable from another node. Returns false if none has it. */
  readonly tryFetch: (digest: Digest, signal: AbortSignal) => Promise<boolean>
}

export class Uploads {
  readonly #files: ExecutableFiles
  readonly #directory: string
  readonly #onUse: (digest: Digest) => void
  readonly #tryFetch: Components['tryFetch']
  readonly #queues = new SerialQueues()

  constructor({ files, onUse, tryFetch }: Components, directory: string) {
    this.#files = files
    this.#directory = directory
    this.#onUse = onUse
    this.#tryFetch = tryFetch
  }

  /**
   * Fetches an earlier executable that an upload builds on, if a node has it. A manager has none
   * for other architectures, but the nodes that run them do.
   * @throws UNAVAILABLE, STORAGE_FULL
   */
  async fetchBase(digest: Digest, signal: AbortSignal): Promise<void> {
    this.#onUse(digest)
    await this.#tryFetch(digest, signal)
  }

  has(digest: Digest): boolean {
    return this.#files.has(digest)
  }

  /**
   * Starts or resumes an upload. Returns the bitmap of the chunks that this node has, or undefined
   * if it has the whole executable.
   * @throws INVALID_ARGUMENT, STORAGE_FULL
   */
  begin(digest: Digest, encodedIndex: Uint8Array): Promise<Uint8Array | undefined> {
    this.#onUse(digest)
    return this.#queues.run(digest, async () => {
      if (this.#files.has(digest)) return undefined
      await this.#files.reserve.assertFits(tarSizeBytes(decodeIndex(encodedIndex)))
      const partial = await this.#open(digest, encodedIndex)
      await partial.close()
      return partial.held.bytes
    })
  }

  /**
   * Reads the frames with the missing chunks, and stores the executable.
   * @throws INVALID_ARGUMENT, FAILED_PRECONDITION, STORAGE_FULL
   */
  finish(digest: Digest, frames: AsyncIterable<Uint8Array>): Promise<void> {
    return this.#queues.run(digest, async () => {
      if (this.#files.has(digest)) return
      const partial = await this.#open(digest, await this.#readIndex(digest))
      try {
        await this.#receive(digest, partial, frames)
      } catch (error) {
        await partial.close()
        throw error
      }
      try {
        await this.#files.ensure({
          digest,
          diffId: digest,
          index: partial.index,
          read: () => partial.tar(),
        })
      } catch (error) {
        // If the chunks do not add up to the executable, the next attempt must not reuse them.
        await (isSwarmError(error, 'INVALID_ARGUMENT') ? partial.discard() : partial.close())
        throw error
      }
      await partial.discard()
    })
  }

  async collect(isNeeded: (digest: Digest) => boolean): Promise<void> {
    for (const name of await listDirectory(this.#directory)) {
      if (isNeeded(digestFromHex(name))) continue
      await removeTree(join(this.#directory, name))
    }
  }

  async #receive(
    digest: Digest,
    partial: PartialLayer,
    frames: AsyncIterable<Uint8Array>,
  ): Promise<void> {
    const assertValid = (header: FrameHeader): void => {
      const isInside = header.count > 0 && header.first + header.count <= partial.index.sizes.length
      if (isInside && runBytes(partial.index, header) <= FRAME_BYTES_MAX) return
      throw new SwarmError('INVALID_ARGUMENT', `executable ${digest}: a frame is out of range`)
    }
    for await (const frame of readFrames(frames, assertValid)) {
      this.#onUse(digest)
      const { run, packed } = await verifyRun(partial.index, frame)
      if (packed !== undefined) await partial.add(run, packed)
    }
    if (partial.isComplete) return
    const message = `executable ${digest}: ${partial.missingBytes} bytes are missing; try again`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }

  async #readIndex(digest: Digest): Promise<Uint8Array> {
    try {
      return await readFile(join(this.#directory, digestHex(digest), 'index'))
    } catch (error) {
      if (!hasErrno(error, 'ENOENT')) throw error
      throw new SwarmError('FAILED_PRECONDITION', `executable ${digest}: send its index first`)
    }
  }

  #open(digest: Digest, encodedIndex: Uint8Array): Promise<PartialLayer> {
    const directory = join(this.#directory, digestHex(digest))
    const storage = { directory, layers: this.#files, reserve: this.#files.reserve }
    return PartialLayer.open(storage, encodedIndex)
  }
}
