/**
 * Fetches an image's content from a registry, or from the next endpoint if a mirror fails. An
 * interrupted download resumes, in this pull or a later one. Only blobs with the expected digest
 * and size are committed.
 */
import type { Clock } from '../../base/clock.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { StagedBlob } from '../storage/staged-blob.ts'
import type { Digest } from '../oci/digest.ts'
import type { ImageSource, DocumentRequest } from '../image-fetch.ts'
import { LayerProgress } from './progress.ts'
import type { ProgressHandler } from '../interfaces.ts'
import type { Repository } from './registry-client.ts'
import { TRANSFER_RETRY_MS, TransientError } from './retry.ts'

interface SourceComponents {
  readonly clock: Clock
  readonly content: ContentStore
  readonly repository: Repository
  /** Undefined if no progress output is needed. */
  readonly onStep?: ProgressHandler | undefined
}

/** The state of one blob download. */
interface Transfer {
  readonly digest: Digest
  readonly sizeBytes: number
  readonly blob: StagedBlob
  readonly progress: LayerProgress
  /** Called after each chunk. */
  readonly onData: () => void
  readonly signal: AbortSignal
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
    const { content, repository, onStep } = this.#components
    if (content.has(digest)) return true
    const onRetry = (status: string, { message }: Error): void =>
      onStep?.({ status: `${status}: ${message}` })
    const failover = repository.failover({ limitMs: TRANSFER_RETRY_MS, signal, onRetry })
    const bytes = await failover.run(async (candidate) =>
      type === 'config'
        ? await candidate.fetchSmallBlob(digest, signal)
        : (await candidate.manifest(digest, signal)).bytes,
    )
    await content.add(bytes)
    return true
  }

  async fetchBlob(digest: Digest, sizeBytes: number, signal: AbortSignal): Promise<void> {
    const { clock, content, repository, onStep = () => undefined } = this.#components
    const progress = new LayerProgress(clock, onStep, digest)
    progress.report(content.has(digest) ? 'Already exists' : 'Pulling fs layer')
    const onRetry = (status: string): void => progress.report(status)
    const failover = repository.failover({ limitMs: TRANSFER_RETRY_MS, signal, onRetry })
    const wasDownloaded = await content.download(digest, signal, async (blob) => {
      await content.assertSpaceFor(Math.max(0, sizeBytes - blob.sizeBytes))
      // Receiving the same bytes again from a registry without ranges is not progress.
      let furthestBytes = blob.sizeBytes
      const onData = (): void => {
        progress.reportBytes('Downloading', blob.sizeBytes, sizeBytes)
        if (blob.sizeBytes <= furthestBytes) return
        furthestBytes = blob.sizeBytes
        failover.onProgress()
      }
      const transfer = { digest, sizeBytes, blob, progress, onData, signal }
      await failover.run((candidate) => downloadVerified(candidate, transfer))
    })
    if (wasDownloaded) progress.report('Download complete')
  }
}

/** Completes the blob. If it turns out to be corrupt, downloads all of it once more. */
async function downloadVerified(repository: Repository, transfer: Transfer): Promise<void> {
  const { digest, sizeBytes, blob, progress } = transfer
  for (let attempt = 0; attempt < 2; attempt++) {
    if (blob.sizeBytes < sizeBytes) await downloadRemainder(repository, transfer)
    progress.report('Verifying Checksum')
    if (blob.sizeBytes === sizeBytes && blob.digest === digest) return
    await blob.clear()
  }
  throw repository.error(`sent the wrong content for blob ${digest}`)
}

async function downloadRemainder(repository: Repository, transfer: Transfer): Promise<void> {
  const { digest, sizeBytes, blob, onData, signal } = transfer
  const request = { digest, offset: blob.sizeBytes }
  await repository.downloadBlob(request, signal, async ({ offset, chunks }) => {
    // Keep the earlier bytes until it is clear that this is not a login page.
    let isRestart = offset !== blob.sizeBytes
    for await (const chunk of chunks) {
      if (isRestart) await blob.clear()
      isRestart = false
      if (blob.sizeBytes + chunk.length > sizeBytes) {
        await blob.clear()
        throw repository.error(`sent more of blob ${digest} than the size in its manifest`)
      }
      await blob.append(chunk)
      onData()
    }
  })
  if (blob.sizeBytes === sizeBytes) return
  throw new TransientError(repository.error(`sent only part of blob ${digest}`).message)
}
