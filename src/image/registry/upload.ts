/**
 * Sends blobs to a repository: not those that it has, and not those that it can take from another
 * repository of the same registry. Large ones go in pieces, and go on after the last piece that
 * arrived. Source: OCI distribution-spec 1.1, "Pushing blobs".
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'
import type { BlobSource } from '../archives/image-conversion.ts'
import type { OnStep } from '../ports.ts'
import { LayerProgress } from './progress.ts'
import type { Repository } from './registry-client.ts'

/** What an upload works with. */
interface UploadParts {
  readonly clock: Clock
  readonly content: BlobSource
  readonly repository: Repository
  readonly onStep: OnStep
}

/** A blob that a repository is to have. */
interface Upload {
  readonly digest: Digest
  readonly size: number
  /** Path of another repository of the same registry that may have it. */
  readonly elsewhere: string | undefined
}

interface Way {
  /** Where the first piece goes. */
  readonly place: string
  readonly steps: LayerProgress
  readonly signal: AbortSignal
}

/** Bytes of a piece; each is in memory, so that it can be sent again. */
const PIECE_BYTES = 8 << 20
/** Failures in a row after which a blob is given up. */
const FAILURES_MAX = 4
const PAUSE_MS = 1_000
const BYTES_HEADERS = { 'Content-Type': 'application/octet-stream' }

/** Makes the repository have a blob. @throws PERMISSION_DENIED, UNAVAILABLE, ABORTED … */
export async function uploadBlob(
  parts: UploadParts,
  upload: Upload,
  signal: AbortSignal,
): Promise<void> {
  const { clock, onStep, repository } = parts
  const steps = new LayerProgress(clock, onStep, upload.digest)
  if (await hasBlob(repository, upload.digest, signal)) {
    steps.report('Layer already exists')
    return
  }
  const { digest, elsewhere } = upload
  const wanted = elsewhere === undefined ? {} : { mount: digest, from: elsewhere }
  const place = `blobs/uploads/?${new URLSearchParams(wanted).toString()}`
  const started = await repository.request(place, { method: 'POST', signal })
  if (started.status === 201) {
    await started.body?.cancel()
    steps.report(`Mounted from ${elsewhere}`)
    return
  }
  const way = { place: await placeOf(repository, started), steps, signal }
  const rest = await sendPieces(parts, upload, way)
  const end = new URL(rest.place)
  end.searchParams.set('digest', digest)
  const question = { method: 'PUT', headers: BYTES_HEADERS, body: () => rest.piece, signal }
  const finished = await repository.request(end.href, question)
  await finished.body?.cancel()
  steps.report('Pushed')
}

/** Whether a repository has a blob. */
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

/** Sends all but the last piece; resolves to that, and to where it goes. */
async function sendPieces(
  { clock, content, repository }: UploadParts,
  { digest, size }: Upload,
  { place, steps, signal }: Way,
): Promise<{ readonly place: string; readonly piece: Uint8Array<ArrayBuffer> }> {
  let next = place
  let offset = 0
  for (let failures = 0; ;) {
    const piece = await pieceOf(content, digest, offset)
    if (offset + piece.length >= size) return { place: next, piece }
    const range = `${offset}-${offset + piece.length - 1}`
    const headers = { ...BYTES_HEADERS, 'Content-Range': range }
    const question = { method: 'PATCH', headers, body: () => piece, signal }
    try {
      next = await placeOf(repository, await repository.request(next, question))
      offset += piece.length
      failures = 0
      steps.reportBytes('Pushing', offset, size)
    } catch (error) {
      if (!isSwarmError(error, 'UNAVAILABLE') || ++failures >= FAILURES_MAX) throw error
      await delay(clock, PAUSE_MS * failures, signal)
      const known = await repository.request(next, { signal })
      const last = Number(/^0-(\d+)$/.exec(known.headers.get('range') ?? '')?.[1] ?? 0)
      // An upload without a byte is "0-0", too.
      offset = last === 0 ? 0 : last + 1
      next = await placeOf(repository, known, next)
    }
  }
}

async function pieceOf(
  content: BlobSource,
  digest: Digest,
  offset: number,
): Promise<Uint8Array<ArrayBuffer>> {
  const parts: Uint8Array[] = []
  let length = 0
  for await (const part of content.read(digest, offset)) {
    parts.push(part)
    length += part.length
    if (length >= PIECE_BYTES) break
  }
  return Buffer.concat(parts, Math.min(length, PIECE_BYTES))
}

/** Where a registry wants what comes next. @throws UNAVAILABLE */
async function placeOf(repository: Repository, answer: Response, before?: string): Promise<string> {
  await answer.body?.cancel()
  const location = answer.headers.get('location') ?? before
  if (location !== undefined && URL.canParse(location, answer.url)) {
    return new URL(location, answer.url).href
  }
  const what = `${repository.host} does not say where to send a blob`
  throw new SwarmError('UNAVAILABLE', `${repository.config.subject}: ${what}`)
}
