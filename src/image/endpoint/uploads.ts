/**
 * Uploads of other engines, each a blob that grows. One whose connection breaks keeps what has
 * arrived and can go on; a restart of the daemon ends it. What nobody goes on with, and blobs for
 * which no manifest comes, are deleted after `IDLE_MS` without any upload.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import type { ContentStore, StagedBlob } from '../storage/content-store.ts'
import type { EndpointUploads } from './ports.ts'
import type { WaitingBlobs } from './waiting-blobs.ts'

/** Uploads at once, each an open file. Engines send three to five; the oldest idle one goes. */
export const UPLOADS_MAX = 100
/** Blobs that wait for a manifest: several images of the most layers that one can have. */
const WAITING_MAX = 1000
/** As long as an image stays that nothing uses. */
export const IDLE_MS = 60 * 60_000

/** What uploads need. */
interface UploadParts {
  readonly clock: Clock
  readonly random: Random
  readonly content: ContentStore
  readonly waiting: WaitingBlobs
  /** Does it again when the disk was full and something could be deleted. */
  readonly withRoom: (work: () => Promise<void>) => Promise<void>
}

interface Upload {
  readonly blob: StagedBlob
  isBusy: boolean
}

/** Implements {@link EndpointUploads}. */
export class Uploads implements EndpointUploads {
  readonly #parts: UploadParts
  /** In the order of their last use. */
  readonly #open = new Map<string, Upload>()
  /** When something was uploaded last. */
  #usedMs: number

  constructor(parts: UploadParts) {
    this.#parts = parts
    this.#usedMs = parts.clock.monotonicMs()
  }

  async begin(): Promise<string> {
    const { content, random, waiting } = this.#parts
    if (waiting.count >= WAITING_MAX) throw tooMany(`${WAITING_MAX} blobs wait for a manifest`)
    if (this.#open.size >= UPLOADS_MAX) {
      const idle = [...this.#open].find(([, { isBusy }]) => !isBusy)
      if (idle === undefined) throw tooMany(`${UPLOADS_MAX} uploads are under way`)
      await this.cancel(idle[0])
    }
    const id = newIdentifier(random)
    this.#open.set(id, { blob: await content.stage(), isBusy: false })
    this.#onUse()
    return id
  }

  sizeOf(id: string): number | undefined {
    return this.#open.get(id)?.blob.sizeBytes
  }

  async append(id: string, chunks: AsyncIterable<Uint8Array>, offset?: number): Promise<number> {
    return await this.#use(id, async ({ blob }) => {
      if (offset !== undefined && offset !== blob.sizeBytes) {
        throw outOfSequence(`it has ${blob.sizeBytes} bytes, and these begin at ${offset}`)
      }
      for await (const chunk of chunks) {
        try {
          await this.#parts.withRoom(() => blob.append(chunk))
        } catch (error) {
          // What does not fit must not keep the disk full.
          await this.cancel(id)
          throw error
        }
        this.#onUse()
      }
      return blob.sizeBytes
    })
  }

  async finish(id: string, digest: string): Promise<void> {
    await this.#use(id, async ({ blob }) => {
      this.#open.delete(id)
      await blob.seal()
      if (blob.digest === digest) {
        await this.#parts.waiting.add(blob)
        return
      }
      await blob.discard()
      const what = `what was uploaded has the digest ${blob.digest}, not ${digest}`
      throw new SwarmError('INVALID_ARGUMENT', `upload: ${what}; upload it again`)
    })
  }

  async cancel(id: string): Promise<boolean> {
    const upload = this.#open.get(id)
    this.#open.delete(id)
    await upload?.blob.discard()
    return upload !== undefined
  }

  /** Deletes what nobody goes on with. */
  async expire(): Promise<void> {
    const isBusy = [...this.#open.values()].some((upload) => upload.isBusy)
    if (isBusy || this.#parts.clock.monotonicMs() - this.#usedMs < IDLE_MS) return
    await this.close()
    await this.#parts.waiting.clear()
  }

  /** Ends all uploads. */
  async close(): Promise<void> {
    for (const id of this.#open.keys()) await this.cancel(id)
  }

  /** One request at a time writes to an upload. */
  async #use<T>(id: string, work: (upload: Upload) => Promise<T>): Promise<T> {
    const upload = this.#open.get(id)
    if (upload === undefined) {
      throw new SwarmError('NOT_FOUND', 'upload: is not known any more; begin it again')
    }
    if (upload.isBusy) throw outOfSequence('another request is writing to it')
    this.#open.delete(id)
    this.#open.set(id, upload)
    upload.isBusy = true
    try {
      return await work(upload)
    } finally {
      upload.isBusy = false
      this.#onUse()
    }
  }

  #onUse(): void {
    this.#usedMs = this.#parts.clock.monotonicMs()
  }
}

function tooMany(what: string): SwarmError {
  return new SwarmError('RESOURCE_EXHAUSTED', `upload: ${what}; try again later`)
}

function outOfSequence(what: string): SwarmError {
  return new SwarmError('OUT_OF_SEQUENCE', `upload: ${what}`)
}
