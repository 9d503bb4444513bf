/**
 * Fetches an image's content from a registry. An interrupted blob download resumes as long as the
 * attempts make progress. Only blobs with the expected digest and size are committed.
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
import { StallWatchdog } from '../stall-watchdog.ts'
import { LayerProgress } from './progress.ts'
import type { ProgressHandler } from '../ports.ts'
import type { Repository } from './registry-client.ts'

interface SourceComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly content: ContentStore
  readonly repository: Repository
  /** Undefined if no progress output is needed. */
  readonly onStep?: ProgressHandler | undefined
}

/** Number of consecutive attempts without progress after which a download fails. */
const STALLED_ATTEMPTS_MAX = 4
/** Delay between attempts. It needs no cap because the number of attempts is limited. */
const RETRY_BACKOFF = { minMs: 500, maxMs: Number.POSITIVE_INFINITY }

/** The state of one blob download. */
interface Transfer {
  readonly digest: Digest
  readonly sizeBytes: number
  readonly progress: LayerProgress
  blob: StagedBlob
}

export class RegistrySource implements ImageSource {
  readonly #components: SourceComponents

  constructor(components: SourceComponents) {
    this.#components = components
  }

  async fetchDocument(
    { type, digest }: DocumentRequest,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<boolean> {
    const { content, repository } = this.#components
    if (content.has(digest)) return true
    try {
      const bytes =
        type === 'config'
          ? await repository.fetchSmallBlob(digest, signal)
          : (await repository.manifest(digest, signal)).bytes
      await content.add(bytes)
      return true
    } catch (error) {
      if (isSwarmError(error, 'NOT_FOUND')) return false
      throw error
    }
  }

  async fetchBlob(digest: Digest, sizeBytes: number, signal: AbortSignal): Promise<void> {
    const { clock, content, onStep = () => undefined } = this.#components
    const progress = new LayerProgress(clock, onStep, digest)
    if (content.has(digest)) {
      progress.report('Already exists')
      return
    }
    await content.assertSpaceFor(sizeBytes)
    progress.report('Pulling fs layer')
    const transfer: Transfer = { digest, sizeBytes, progress, blob: await content.stage() }
    try {
      await this.#download(transfer, signal)
      await content.commit(transfer.blob)
    } finally {
      await transfer.blob.discard()
    }
    progress.report('Download complete')
  }

  /** Downloads and verifies the blob. */
  async #download(transfer: Transfer, signal: AbortSignal): Promise<void> {
    const { clock, content, log, repository } = this.#components
    const { digest, sizeBytes, progress } = transfer
    for (let stalledAttempts = 0, isRetry = false; ;) {
      const before = transfer.blob.sizeBytes
      const failure = await this.#attempt(transfer, signal)
      if (transfer.blob.sizeBytes === sizeBytes) {
        progress.report('Verifying Checksum')
        if (transfer.blob.digest === digest) return
        const problem = `${repository.host} sent the wrong content for blob ${digest}`
        if (isRetry) throw new SwarmError('UNAVAILABLE', `${repository.config.subject}: ${problem}`)
        isRetry = true
        await transfer.blob.discard()
        transfer.blob = await content.stage()
        continue
      }
      stalledAttempts = transfer.blob.sizeBytes > before ? 0 : stalledAttempts + 1
      if (stalledAttempts >= STALLED_ATTEMPTS_MAX) throw failure
      log.debug({ blob: digest, err: errorText(failure) }, 'resuming registry download')
      await delay(clock, backoffMs(stalledAttempts, RETRY_BACKOFF), signal)
    }
  }

  /**
   * Makes one request and appends its data to the blob. Returns the error to report if the blob is
   * still incomplete.
   * @throws errors that a retry cannot fix
   */
  async #attempt(transfer: Transfer, signal: AbortSignal): Promise<SwarmError> {
    const { clock, repository } = this.#components
    const { digest, sizeBytes, progress } = transfer
    const subject = `${repository.config.subject}: blob ${digest}`
    using watch = new StallWatchdog(clock, signal, { subject: repository.host })
    try {
      const response = await this.#requestRemainder(transfer, watch.signal)
      for await (const chunk of response.body ?? []) {
        watch.reset()
        if (transfer.blob.sizeBytes + chunk.length > sizeBytes) {
          throw new SwarmError(
            'INVALID_ARGUMENT',
            `${subject}: larger than the size in its manifest`,
          )
        }
        await transfer.blob.append(chunk)
        progress.reportBytes('Downloading', transfer.blob.sizeBytes, sizeBytes)
      }
      return new SwarmError(
        'UNAVAILABLE',
        `${subject}: ${repository.host} sent an incomplete response`,
      )
    } catch (error) {
      if (signal.aborted) throw abortError(subject, signal)
      if (!isSwarmError(error)) {
        return new SwarmError('UNAVAILABLE', `${subject}: ${errorText(error)}`)
      }
      if (error.code === 'UNAVAILABLE' || error.code === 'TIMED_OUT') return error
      throw error
    }
  }

  /** Requests the rest of the blob, and starts over if the registry ignores the range. */
  async #requestRemainder(transfer: Transfer, signal: AbortSignal): Promise<Response> {
    const { repository, content } = this.#components
    const offset = transfer.blob.sizeBytes
    const headers = offset === 0 ? {} : { Range: `bytes=${offset}-` }
    const response = await repository.request(`blobs/${transfer.digest}`, { headers, signal })
    const range = response.headers.get('content-range') ?? ''
    if (offset > 0 && !(response.status === 206 && range.startsWith(`bytes ${offset}-`))) {
      await transfer.blob.discard()
      transfer.blob = await content.stage()
    }
    return response
  }
}
