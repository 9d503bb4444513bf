/**
 * Brings the content of an image from a registry. A blob goes on where it broke off, for as long as
 * each attempt brings something; what is committed always has its digest and size.
 */
import { backoffMs } from '../../base/backoff.ts'
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { ContentStore, StagedBlob } from '../storage/content-store.ts'
import type { Digest } from '../oci/digest.ts'
import type { ImageSource, DocumentRequest } from '../image-fetch.ts'
import { abortError } from '../single-flight.ts'
import { StallWatch } from '../stall-watch.ts'
import { LayerSteps } from './progress.ts'
import type { OnStep } from '../ports.ts'
import type { Repository } from './registry-client.ts'

/** What the source works with. */
interface SourceParts {
  readonly clock: Clock
  readonly log: Logger
  readonly content: ContentStore
  readonly repository: Repository
  /** Absent: nobody watches. */
  readonly onStep?: OnStep | undefined
}

/** Attempts in a row that bring nothing, after which a blob is given up. */
const IDLE_ATTEMPTS_MAX = 4
/** Delay between attempts. It needs no cap because the number of attempts is limited. */
const RETRY_BACKOFF = { minMs: 500, maxMs: Number.POSITIVE_INFINITY }

/** One blob on its way. */
interface Transfer {
  readonly digest: Digest
  readonly sizeBytes: number
  readonly steps: LayerSteps
  blob: StagedBlob
}

/** A repository as a source of images. */
export class RegistrySource implements ImageSource {
  readonly #parts: SourceParts

  constructor(parts: SourceParts) {
    this.#parts = parts
  }

  async fetchDocument(
    { type, digest }: DocumentRequest,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<boolean> {
    const { content, repository } = this.#parts
    if (content.has(digest)) return true
    try {
      const bytes =
        type === 'config'
          ? await repository.smallBlob(digest, signal)
          : (await repository.manifest(digest, signal)).bytes
      await content.add(bytes)
      return true
    } catch (error) {
      if (isSwarmError(error, 'NOT_FOUND')) return false
      throw error
    }
  }

  async fetchBlob(digest: Digest, sizeBytes: number, signal: AbortSignal): Promise<void> {
    const { clock, content, onStep = () => undefined } = this.#parts
    const steps = new LayerSteps(clock, onStep, digest)
    if (content.has(digest)) {
      steps.say('Already exists')
      return
    }
    await content.assertRoomFor(sizeBytes)
    steps.say('Pulling fs layer')
    const transfer: Transfer = { digest, sizeBytes, steps, blob: await content.stage() }
    try {
      await this.#download(transfer, signal)
      await content.commit(transfer.blob)
    } finally {
      await transfer.blob.discard()
    }
    steps.say('Download complete')
  }

  /** Fills the blob, and checks it. */
  async #download(transfer: Transfer, signal: AbortSignal): Promise<void> {
    const { clock, content, log, repository } = this.#parts
    const { digest, sizeBytes, steps } = transfer
    for (let idle = 0, isAgain = false; ;) {
      const before = transfer.blob.sizeBytes
      const failure = await this.#attempt(transfer, signal)
      if (transfer.blob.sizeBytes === sizeBytes) {
        steps.say('Verifying Checksum')
        if (transfer.blob.digest === digest) return
        const what = `${repository.host} sent other content for blob ${digest}`
        if (isAgain) throw new SwarmError('UNAVAILABLE', `${repository.place.subject}: ${what}`)
        isAgain = true
        await transfer.blob.discard()
        transfer.blob = await content.stage()
        continue
      }
      idle = transfer.blob.sizeBytes > before ? 0 : idle + 1
      if (idle >= IDLE_ATTEMPTS_MAX) throw failure
      log.debug({ blob: digest, err: errorText(failure) }, 'registry download goes on')
      await delay(clock, backoffMs(idle, RETRY_BACKOFF), signal)
    }
  }

  /** Appends what comes; returns why it ended. @throws what another attempt cannot mend */
  async #attempt(transfer: Transfer, signal: AbortSignal): Promise<SwarmError> {
    const { clock, repository } = this.#parts
    const { digest, sizeBytes, steps } = transfer
    const subject = `${repository.place.subject}: blob ${digest}`
    using watch = new StallWatch(clock, signal, { subject: repository.host })
    try {
      const answer = await this.#ask(transfer, watch.signal)
      for await (const chunk of answer.body ?? []) {
        watch.progress()
        if (transfer.blob.sizeBytes + chunk.length > sizeBytes) {
          throw new SwarmError('INVALID_ARGUMENT', `${subject}: is longer than its manifest says`)
        }
        await transfer.blob.append(chunk)
        steps.count('Downloading', transfer.blob.sizeBytes, sizeBytes)
      }
      return new SwarmError('UNAVAILABLE', `${subject}: ${repository.host} sent only a part`)
    } catch (error) {
      if (signal.aborted) throw abortError(subject, signal)
      if (!isSwarmError(error)) {
        return new SwarmError('UNAVAILABLE', `${subject}: ${errorText(error)}`, { cause: error })
      }
      if (error.code === 'UNAVAILABLE' || error.code === 'TIMED_OUT') return error
      throw error
    }
  }

  /** Asks for the rest; a registry that cannot send a part sends the whole. */
  async #ask(transfer: Transfer, signal: AbortSignal): Promise<Response> {
    const { repository, content } = this.#parts
    const offset = transfer.blob.sizeBytes
    const headers = offset === 0 ? {} : { Range: `bytes=${offset}-` }
    const answer = await repository.ask(`blobs/${transfer.digest}`, { headers, signal })
    const range = answer.headers.get('content-range') ?? ''
    if (offset > 0 && !(answer.status === 206 && range.startsWith(`bytes ${offset}-`))) {
      await transfer.blob.discard()
      transfer.blob = await content.stage()
    }
    return answer
  }
}
