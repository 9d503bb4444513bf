/**
 * Uploads blobs to a repository, skipping those that it already has or can mount from another
 * repository in the same registry. Large blobs are sent in chunks and resume after the last chunk
 * that arrived. Source: OCI distribution-spec 1.1, "Pushing blobs".
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'
import type { BlobSource } from '../archives/image-conversion.ts'
import type { ProgressHandler } from '../ports.ts'
import { LayerProgress } from './progress.ts'
import type { Repository } from './registry-client.ts'

interface UploadComponents {
  readonly clock: Clock
  readonly content: BlobSource
  readonly repository: Repository
  readonly onStep: ProgressHandler
}

interface Upload {
  readonly digest: Digest
  readonly size: number
  /** The path of another repository in the same registry that may have the blob. */
  readonly mountFrom: string | undefined
}

interface UploadSession {
  /** The URL for the first chunk. */
  readonly uploadUrl: string
  readonly progress: LayerProgress
  readonly signal: AbortSignal
}

/** Chunk size. Each chunk is held in memory so that it can be resent. */
const UPLOAD_CHUNK_BYTES = 8 << 20
/** Number of consecutive failures after which an upload is abandoned. */
const FAILURES_MAX = 4
const RETRY_DELAY_MS = 1_000
const BINARY_HEADERS = { 'Content-Type': 'application/octet-stream' }

/**
 * Uploads a blob unless the repository already has it.
 * @throws PERMISSION_DENIED, UNAVAILABLE, ABORTED …
 */
export async function uploadBlob(
  parts: UploadComponents,
  upload: Upload,
  signal: AbortSignal,
): Promise<void> {
  const { clock, onStep, repository } = parts
  const progress = new LayerProgress(clock, onStep, upload.digest)
  if (await hasBlob(repository, upload.digest, signal)) {
    progress.report('Layer already exists')
    return
  }
  const { digest, mountFrom } = upload
  const mountQuery = mountFrom === undefined ? {} : { mount: digest, from: mountFrom }
  const uploadUrl = `blobs/uploads/?${new URLSearchParams(mountQuery).toString()}`
  const started = await repository.request(uploadUrl, { method: 'POST', signal })
  if (started.status === 201) {
    await started.body?.cancel()
    progress.report(`Mounted from ${mountFrom}`)
    return
  }
  const session = { uploadUrl: await readLocation(repository, started), progress, signal }
  const final = await sendChunks(parts, upload, session)
  const commitUrl = new URL(final.uploadUrl)
  commitUrl.searchParams.set('digest', digest)
  const request = { method: 'PUT', headers: BINARY_HEADERS, body: () => final.piece, signal }
  const finished = await repository.request(commitUrl.href, request)
  await finished.body?.cancel()
  progress.report('Pushed')
}

export async function hasBlob(
  repository: Repository,
  digest: Digest,
  signal: AbortSignal,
): Promise<boolean> {
  try {
    await repository.request(`blobs/${digest}`, { method: 'HEAD', signal })
    return true
  } catch (error) {
    if (isSwarmError(error, 'NOT_FOUND')) return false
    throw error
  }
}

/** Sends every chunk but the last, and returns the last chunk with its upload URL. */
async function sendChunks(
  { clock, content, repository }: UploadComponents,
  { digest, size }: Upload,
  { uploadUrl, progress, signal }: UploadSession,
): Promise<{ readonly uploadUrl: string; readonly piece: Uint8Array<ArrayBuffer> }> {
  let next = uploadUrl
  let offset = 0
  for (let failures = 0; ;) {
    const piece = await readChunk(content, digest, offset)
    if (offset + piece.length >= size) return { uploadUrl: next, piece }
    const range = `${offset}-${offset + piece.length - 1}`
    const headers = { ...BINARY_HEADERS, 'Content-Range': range }
    const request = { method: 'PATCH', headers, body: () => piece, signal }
    try {
      next = await readLocation(repository, await repository.request(next, request))
      offset += piece.length
      failures = 0
      progress.reportBytes('Pushing', offset, size)
    } catch (error) {
      if (!isSwarmError(error, 'UNAVAILABLE') || ++failures >= FAILURES_MAX) throw error
      await delay(clock, RETRY_DELAY_MS * failures, signal)
      const status = await repository.request(next, { signal })
      const last = Number(/^0-(\d+)$/.exec(status.headers.get('range') ?? '')?.[1] ?? 0)
      // An empty upload is also reported as "0-0".
      offset = last === 0 ? 0 : last + 1
      next = await readLocation(repository, status, next)
    }
  }
}

async function readChunk(
  content: BlobSource,
  digest: Digest,
  offset: number,
): Promise<Uint8Array<ArrayBuffer>> {
  const parts: Uint8Array[] = []
  let length = 0
  for await (const part of content.read(digest, offset)) {
    parts.push(part)
    length += part.length
    if (length >= UPLOAD_CHUNK_BYTES) break
  }
  return Buffer.concat(parts, Math.min(length, UPLOAD_CHUNK_BYTES))
}

/**
 * Returns the URL for the next request of an upload.
 * @throws UNAVAILABLE
 */
async function readLocation(
  repository: Repository,
  response: Response,
  fallback?: string,
): Promise<string> {
  await response.body?.cancel()
  const location = response.headers.get('location') ?? fallback
  if (location !== undefined && URL.canParse(location, response.url)) {
    return new URL(location, response.url).href
  }
  const problem = `${repository.host} did not return an upload location`
  throw new SwarmError('UNAVAILABLE', `${repository.config.subject}: ${problem}`)
}
