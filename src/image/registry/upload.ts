/**
 * Uploads blobs to a repository, skipping those that it already has or can mount from another
 * repository in the same registry. A blob is streamed in one request, because no chunk size suits
 * all registries, so a failed upload starts over. Source: OCI distribution-spec 1.1, "Pushing
 * blobs".
 */
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'
import type { BlobSource } from '../archives/image-conversion.ts'
import type { ProgressHandler } from '../interfaces.ts'
import { LayerProgress } from './progress.ts'
import type { Repository } from './registry-client.ts'
import type { Reply } from './registry-session.ts'
import { TRANSFER_RETRY_MS } from './retry.ts'

interface UploadComponents {
  readonly clock: Clock
  readonly content: Pick<BlobSource, 'read'>
  readonly repository: Repository
  readonly onStep: ProgressHandler
}

interface Upload {
  readonly digest: Digest
  readonly size: number
  /** The path of another repository in the same registry that may have the blob. */
  readonly mountFrom: string | undefined
}

/**
 * Uploads a blob unless the repository already has it.
 * @throws PERMISSION_DENIED, UNAVAILABLE, ABORTED …
 */
export async function uploadBlob(
  { clock, content, onStep, repository }: UploadComponents,
  upload: Upload,
  signal: AbortSignal,
): Promise<void> {
  const { digest, size, mountFrom } = upload
  const progress = new LayerProgress(clock, onStep, digest)
  const onRetry = (status: string): void => progress.report(status)
  const failover = repository.failover({ limitMs: TRANSFER_RETRY_MS, signal, onRetry })
  let furthestBytes = 0
  async function* read(): AsyncGenerator<Uint8Array, void> {
    let sentBytes = 0
    for await (const chunk of content.read(digest, 0)) {
      yield chunk
      sentBytes += chunk.length
      progress.reportBytes('Pushing', sentBytes, size)
      if (sentBytes <= furthestBytes) continue
      furthestBytes = sentBytes
      failover.onProgress()
    }
  }
  const attempt = async (): Promise<string> => {
    if (await hasBlob(repository, digest, signal)) return 'Layer already exists'
    const started = await startUpload(repository, upload, signal)
    if (started.response.status === 201) return `Mounted from ${mountFrom}`
    await repository.send(uploadUrl(repository, started, digest), {
      method: 'PUT',
      headers: { 'Content-Type': 'application/octet-stream' },
      body: { sizeBytes: size, read },
      signal,
    })
    return 'Pushed'
  }
  progress.report(await failover.run(attempt))
}

export async function hasBlob(
  repository: Repository,
  digest: Digest,
  signal: AbortSignal,
): Promise<boolean> {
  const request = { method: 'HEAD', tolerates: [404], signal }
  return (await repository.send(`blobs/${digest}`, request)).response.ok
}

/** Mounts the blob (status 201) or opens an upload session. */
async function startUpload(
  repository: Repository,
  { digest, mountFrom }: Upload,
  signal: AbortSignal,
): Promise<Reply> {
  const request = { method: 'POST', signal }
  if (mountFrom !== undefined) {
    const query = new URLSearchParams({ mount: digest, from: mountFrom }).toString()
    try {
      return await repository.send(`blobs/uploads/?${query}`, request)
    } catch (error) {
      // The other repository may be missing, or the user may not be allowed to read it.
      if (!isSwarmError(error, 'NOT_FOUND', 'PERMISSION_DENIED')) throw error
    }
  }
  return await repository.send('blobs/uploads/', request)
}

/** @throws UNAVAILABLE */
function uploadUrl(repository: Repository, { response, url }: Reply, digest: Digest): string {
  const location = response.headers.get('location')
  const target = location === null ? null : URL.parse(location, url.href)
  if (target === null) throw repository.error('did not return an upload location')
  // The existing query may be signed, so it must not be encoded again.
  target.search += `${target.search === '' ? '' : '&'}digest=${encodeURIComponent(digest)}`
  return target.href
}
