/**
 * Blob uploads from other engines. An upload whose connection breaks keeps its data and can be
 * resumed, but it does not survive a daemon restart. Abandoned uploads, and blobs whose manifest
 * never arrives, are deleted after `IDLE_TIMEOUT_MS` without any upload activity.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { StagedBlob } from '../storage/staged-blob.ts'
import type { EndpointUploads } from './interfaces.ts'
import type { PendingBlobs } from './pending-blobs.ts'

/**
 * Maximum number of open uploads, each of which keeps a file open. Container engines run three to
 * five uploads at a time. At the limit, the oldest idle upload is cancelled.
 * @limit images Open uploads to a node's registry. A further one cancels the oldest idle one.
 */
export const UPLOADS_MAX = 100
/**
 * Maximum number of blobs awaiting a manifest: enough for several images of the maximum layer
 * count.
 */
const PENDING_MAX = 1000
/**
 * Idle time after which uploads and pending blobs are deleted. It matches the time for which an
 * unused image is kept.
 */
export const IDLE_TIMEOUT_MS = 60 * 60_000

interface UploadComponents {
  readonly clock: Clock
  readonly random: Random
  readonly content: ContentStore
  readonly pending: PendingBlobs
  /** Runs `work`, and retries it once if the disk was full and garbage collection freed space. */
  readonly retryIfDiskFull: (work: () => Promise<void>) => Promise<void>
}

interface Upload {
  readonly blob: StagedBlob
  isBusy: boolean
}

export class Uploads implements EndpointUploads {
  readonly #components: UploadComponents
  /** The open uploads by ID, least recently used first. */
  readonly #uploads = new Map<string, Upload>()
  /** Time of the last upload activity. */
  #lastActivityMs: number

  constructor(components: UploadComponents) {
    this.#components = components
    this.#lastActivityMs = components.clock.monotonicMs()
  }

  async begin(): Promise<string> {
    const { content, random, pending } = this.#components
    if (pending.count >= PENDING_MAX)
      throw tooMany(`${PENDING_MAX} blobs are waiting for a manifest`)
    if (this.#uploads.size >= UPLOADS_MAX) {
      const idle = [...this.#uploads].find(([, { isBusy }]) => !isBusy)
      if (idle === undefined) throw tooMany(`${UPLOADS_MAX} uploads are in progress`)
      await this.cancel(idle[0])
    }
    const id = newIdentifier(random)
    this.#uploads.set(id, { blob: await content.stage(), isBusy: false })
    this.#recordActivity()
    return id
  }

  sizeOf(id: string): number | undefined {
    return this.#uploads.get(id)?.blob.sizeBytes
  }

  async append(id: string, chunks: AsyncIterable<Uint8Array>, offset?: number): Promise<number> {
    return await this.#withUpload(id, async ({ blob }) => {
      if (offset !== undefined && offset !== blob.sizeBytes) {
        throw outOfSequence(
          `${blob.sizeBytes} bytes have been received, but this chunk starts at ${offset}`,
        )
      }
      for await (const chunk of chunks) {
        try {
          await this.#components.retryIfDiskFull(() => blob.append(chunk))
        } catch (error) {
          // Delete an upload that does not fit, so that it does not keep the disk full.
          await this.cancel(id)
          throw error
        }
        this.#recordActivity()
      }
      return blob.sizeBytes
    })
  }

  async finish(id: string, digest: string): Promise<void> {
    await this.#withUpload(id, async ({ blob }) => {
      this.#uploads.delete(id)
      await blob.seal()
      if (blob.digest === digest) {
        await this.#components.pending.add(blob)
        return
      }
      await blob.discard()
      const reason = `content has digest ${blob.digest}, expected ${digest}`
      throw new SwarmError('INVALID_ARGUMENT', `upload: ${reason}; upload it again`)
    })
  }

  async cancel(id: string): Promise<boolean> {
    const upload = this.#uploads.get(id)
    this.#uploads.delete(id)
    await upload?.blob.discard()
    return upload !== undefined
  }

  /** Deletes abandoned uploads and pending blobs. */
  async expire(): Promise<void> {
    const isBusy = [...this.#uploads.values()].some((upload) => upload.isBusy)
    if (isBusy || this.#components.clock.monotonicMs() - this.#lastActivityMs < IDLE_TIMEOUT_MS)
      return
    await this.close()
    await this.#components.pending.clear()
  }

  /** Cancels all uploads. */
  async close(): Promise<void> {
    for (const id of this.#uploads.keys()) await this.cancel(id)
  }

  /** Runs `work` with exclusive access to an upload. */
  async #withUpload<T>(id: string, work: (upload: Upload) => Promise<T>): Promise<T> {
    const upload = this.#uploads.get(id)
    if (upload === undefined) {
      throw new SwarmError('NOT_FOUND', 'upload: unknown or expired; start it again')
    }
    if (upload.isBusy) throw outOfSequence('another request is writing to it')
    this.#uploads.delete(id)
    this.#uploads.set(id, upload)
    upload.isBusy = true
    try {
      return await work(upload)
    } finally {
      upload.isBusy = false
      this.#recordActivity()
    }
  }

  #recordActivity(): void {
    this.#lastActivityMs = this.#components.clock.monotonicMs()
  }
}

function tooMany(reason: string): SwarmError {
  return new SwarmError('RESOURCE_EXHAUSTED', `upload: ${reason}; try again later`)
}

function outOfSequence(reason: string): SwarmError {
  return new SwarmError('OUT_OF_SEQUENCE', `upload: ${reason}`)
}
