/** Blobs of the registry endpoint: read whole or in part, uploaded at once or piece by piece. */
import { SwarmError } from '../../base/errors.ts'
import type { EndpointImages } from '../../image/endpoint/ports.ts'
import type { Reply } from '../http/reply.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import type { RegistryHandler, RegistryRequest } from './ports.ts'
import { done, unknown } from './replies.ts'

/** Routes of blobs and their uploads. */
export function blobRoutes({
  endpoint,
}: {
  readonly endpoint: EndpointImages
}): readonly Route<RegistryHandler>[] {
  const { uploads } = endpoint
  const upload = '/v2/{name*}/blobs/uploads/{id}'
  return [
    route('POST', '/v2/{name*}/blobs/uploads', 'change', (request) => begin(endpoint, request)),
    route('GET', upload, 'look', (request) => uploadReply(endpoint, request, 204)),
    route('PATCH', upload, 'change', async (request) => {
      await uploads.append(idOf(request), request.body, offsetOf(request))
      return uploadReply(endpoint, request, 202)
    }),
    route('PUT', upload, 'change', async (request) => {
      await uploads.append(idOf(request), request.body, offsetOf(request))
      return await finish(endpoint, request, idOf(request))
    }),
    route('DELETE', upload, 'change', async (request) => {
      if (await uploads.cancel(idOf(request))) return done(204)
      throw unknown('upload: is not known')
    }),
    route('GET', '/v2/{name*}/blobs/{digest}', 'look', (request) => read(endpoint, request)),
    route('DELETE', '/v2/{name*}/blobs/{digest}', 'change', () => {
      throw new SwarmError('UNIMPLEMENTED', 'blobs go with the images that have them')
    }),
  ]
}

/** An upload, or none: the blob is here already, or comes with the request. */
async function begin(endpoint: EndpointImages, request: RegistryRequest): Promise<Reply> {
  const { query, body } = request
  const known = query.get('mount') ?? ''
  if (endpoint.sizeOf(known) !== undefined) return created(request, known)
  const id = await endpoint.uploads.begin()
  if (!query.has('digest')) return uploadReply(endpoint, request, 202, id)
  try {
    await endpoint.uploads.append(id, body)
    return await finish(endpoint, request, id)
  } finally {
    // Nobody knows its id: it cannot go on.
    await endpoint.uploads.cancel(id)
  }
}

async function finish(
  { uploads }: EndpointImages,
  request: RegistryRequest,
  id: string,
): Promise<Reply> {
  const digest = request.query.get('digest') ?? ''
  await uploads.finish(id, digest)
  return created(request, digest)
}

function created({ parameters }: RegistryRequest, digest: string): Reply {
  const Location = `/v2/${parameters['name'] ?? ''}/blobs/${digest}`
  return done(201, { Location, 'Docker-Content-Digest': digest })
}

/** How far an upload is, and where it goes on. */
function uploadReply(
  { uploads }: EndpointImages,
  request: RegistryRequest,
  status: number,
  id: string = idOf(request),
): Reply {
  const size = uploads.sizeOf(id)
  if (size === undefined) throw unknown('upload: is not known any more; begin it again')
  return done(status, {
    Location: `/v2/${request.parameters['name'] ?? ''}/blobs/uploads/${id}`,
    Range: `0-${Math.max(0, size - 1)}`,
    'Docker-Upload-UUID': id,
  })
}

function idOf({ parameters }: RegistryRequest): string {
  return parameters['id'] ?? ''
}

/** Where the bytes of a request belong, if it says so: `Content-Range: 100-199`. */
function offsetOf({ headers }: RegistryRequest): number | undefined {
  const start = /^(?:bytes )?(\d{1,15})-\d/.exec(headers['content-range'] ?? '')?.[1]
  return start === undefined ? undefined : Number(start)
}

function read(endpoint: EndpointImages, { method, parameters, headers }: RegistryRequest): Reply {
  const { digest = '' } = parameters
  const size = endpoint.sizeOf(digest)
  if (size === undefined) throw unknown(`blob ${digest}: is not on this node`)
  const range = rangeOf(headers.range, size)
  if (range === 'none') return done(416, { 'Content-Range': `bytes */${size}` })
  const { start, length } = range ?? { start: 0, length: size }
  const part = { 'Content-Range': `bytes ${start}-${start + length - 1}/${size}` }
  return {
    type: 'bytes',
    status: range === undefined ? 200 : 206,
    headers: {
      'Content-Type': 'application/octet-stream',
      'Content-Length': length,
      'Accept-Ranges': 'bytes',
      'Docker-Content-Digest': digest,
      ...(range && part),
    },
    chunks: method === 'HEAD' ? undefined : firstBytes(endpoint.read(digest, start), length),
  }
}

interface ByteRange {
  readonly start: number
  readonly length: number
}

/** `bytes=0-99`, `bytes=100-` or `bytes=-100`. What is no such range counts as absent. */
function rangeOf(header: string | undefined, size: number): ByteRange | 'none' | undefined {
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
  let rest = length
  for await (const chunk of chunks) {
    yield chunk.subarray(0, rest)
    rest -= chunk.length
    if (rest <= 0) return
  }
}
