/** Blob routes of the registry endpoint: full and ranged reads, monolithic and chunked uploads. */
import { SwarmError } from '../../base/errors.ts'
import type { EndpointImages } from '../../image/endpoint/interfaces.ts'
import type { Reply } from '../../http/reply.ts'
import { route, type Route } from '../../http/router.ts'
import type { RegistryHandler, RegistryRequest } from './interfaces.ts'
import { emptyReply, notFound } from './replies.ts'

export function blobRoutes({
  endpoint,
}: {
  readonly endpoint: EndpointImages
}): readonly Route<RegistryHandler>[] {
  const { uploads } = endpoint
  const upload = '/v2/{name*}/blobs/uploads/{id}'
  return [
    route('POST', '/v2/{name*}/blobs/uploads', 'change', (request) =>
      startUpload(endpoint, request),
    ),
    route('GET', upload, 'read', (request) => uploadReply(endpoint, request, 204)),
    route('PATCH', upload, 'change', async (request) => {
      await uploads.append(uploadId(request), request.body, parseOffset(request))
      return uploadReply(endpoint, request, 202)
    }),
    route('PUT', upload, 'change', async (request) => {
      await uploads.append(uploadId(request), request.body, parseOffset(request))
      return await finishUpload(endpoint, request, uploadId(request))
    }),
    route('DELETE', upload, 'change', async (request) => {
      if (await uploads.cancel(uploadId(request))) return emptyReply(204)
      throw notFound('upload: not found')
    }),
    route('GET', '/v2/{name*}/blobs/{digest}', 'read', (request) => read(endpoint, request)),
    route('DELETE', '/v2/{name*}/blobs/{digest}', 'change', () => {
      throw new SwarmError(
        'UNIMPLEMENTED',
        'blobs cannot be deleted on their own; remove their images',
      )
    }),
  ]
}

/** Starts an upload session, unless the blob already exists or is included in this request. */
async function startUpload(endpoint: EndpointImages, request: RegistryRequest): Promise<Reply> {
  const { query, body } = request
  const mountDigest = query.get('mount') ?? ''
  if (endpoint.sizeOf(mountDigest) !== undefined) return createdReply(request, mountDigest)
  const id = await endpoint.uploads.begin()
  if (!query.has('digest')) return uploadReply(endpoint, request, 202, id)
  try {
    await endpoint.uploads.append(id, body)
    return await finishUpload(endpoint, request, id)
  } finally {
    // The client never learns the upload's ID, so it cannot resume it.
    await endpoint.uploads.cancel(id)
  }
}

async function finishUpload(
  { uploads }: EndpointImages,
  request: RegistryRequest,
  id: string,
): Promise<Reply> {
  const digest = request.query.get('digest') ?? ''
  await uploads.finish(id, digest)
  return createdReply(request, digest)
}

function createdReply({ parameters }: RegistryRequest, digest: string): Reply {
  const Location = `/v2/${parameters['name'] ?? ''}/blobs/${digest}`
  return emptyReply(201, { Location, 'Docker-Content-Digest': digest })
}

/** Reports an upload's progress and the URL at which it continues. */
function uploadReply(
  { uploads }: EndpointImages,
  request: RegistryRequest,
  status: number,
  id: string = uploadId(request),
): Reply {
  const size = uploads.sizeOf(id)
  if (size === undefined) throw notFound('upload: unknown or expired; start it again')
  return emptyReply(status, {
    Location: `/v2/${request.parameters['name'] ?? ''}/blobs/uploads/${id}`,
    Range: `0-${Math.max(0, size - 1)}`,
    'Docker-Upload-UUID': id,
  })
}

function uploadId({ parameters }: RegistryRequest): string {
  return parameters['id'] ?? ''
}

/** Returns the start offset from a header such as `Content-Range: 100-199`, if there is one. */
function parseOffset({ headers }: RegistryRequest): number | undefined {
  const start = /^(?:bytes )?(\d{1,15})-\d/.exec(headers['content-range'] ?? '')?.[1]
  return start === undefined ? undefined : Number(start)
}

function read(endpoint: EndpointImages, { method, parameters, headers }: RegistryRequest): Reply {
  const { digest = '' } = parameters
  const size = endpoint.sizeOf(digest)
  if (size === undefined) throw notFound(`blob ${digest}: not found on this node`)
  const range = parseRange(headers.range, size)
  if (range === 'none') return emptyReply(416, { 'Content-Range': `bytes */${size}` })
  const { start, length } = range ?? { start: 0, length: size }
  const rangeHeader = { 'Content-Range': `bytes ${start}-${start + length - 1}/${size}` }
  return {
    type: 'bytes',
    status: range === undefined ? 200 : 206,
    headers: {
      'Content-Type': 'application/octet-stream',
      'Content-Length': length,
      'Accept-Ranges': 'bytes',
      'Docker-Content-Digest': digest,
      ...(range && rangeHeader),
    },
    chunks: method === 'HEAD' ? undefined : firstBytes(endpoint.read(digest, start), length),
  }
}

interface ByteRange {
  readonly start: number
  readonly length: number
}

/**
 * Parses `bytes=0-99`, `bytes=100-` or `bytes=-100`. A malformed range is ignored, and one that
 * starts beyond the end yields `none`.
 */
function parseRange(header: string | undefined, size: number): ByteRange | 'none' | undefined {
  const [, first = '', last = ''] = /^bytes=(\d{0,15})-(\d{0,15})$/.exec(header ?? '') ?? []
  if (first === '' && last === '') return undefined
  const start = first === '' ? Math.max(0, size - Number(last)) : Number(first)
  const end = first === '' || last === '' ? size - 1 : Math.min(Number(last), size - 1)
  if (start > end) return start >= size ? 'none' : undefined
  return { start, length: end - start + 1 }
}

async function* firstBytes(
  chunks: AsyncIterable<Uint8Array>,
  length: number,
): AsyncGenerator<Uint8Array, void> {
  let remaining = length
  for await (const chunk of chunks) {
    yield chunk.subarray(0, remaining)
    remaining -= chunk.length
    if (remaining <= 0) return
  }
}
