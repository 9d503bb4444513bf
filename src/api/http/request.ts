/**
 * One request as handlers see it: path parameters, query, body and a signal that aborts when the
 * client goes away or the server closes. Bodies are bounded.
 */
import type { Readable } from 'node:stream'
import { SwarmError } from '../../base/errors.ts'
import type { Requester } from '../../identity/requester.ts'
import { parseJson } from './go-json.ts'

/**
 * Most bytes of a JSON body: 4 MiB; more is INVALID_ARGUMENT. A transaction takes 1.5 MiB at most.
 */
const JSON_BODY_BYTES_MAX = 4 * 1024 * 1024

/**
 * Most values in a JSON body: names, texts, numbers, lists. They cost time, as bytes cost memory;
 * large stacks have some hundreds a service. More is INVALID_ARGUMENT.
 */
const JSON_VALUES_MAX = 20_000

/** What a handler is given. */
export interface ApiRequest {
  readonly method: string
  /** Without version prefix. */
  readonly path: string
  /** Of Docker's API, as the client names it; else the newest. */
  readonly apiVersion: string
  readonly parameters: Readonly<Record<string, string>>
  readonly query: URLSearchParams
  readonly body: AsyncIterable<Uint8Array>
  /** Aborts when the client is gone or the server closes. */
  readonly signal: AbortSignal
  /** Identifies the intent of this call: the client's `Skein-Request-Id`, or a new one. */
  readonly requestId: string
  /** `X-Registry-Auth`: the account at a registry that the client sends; empty: none. */
  readonly registryAuth: string
  /** Who makes it, for the notes of changes. */
  readonly asker: Requester
}

/**
 * The body of a message for a handler, which may stop reading halfway. The rest can still be
 * discarded: a client that sends everything before it reads would otherwise get no answer.
 */
export function bodyOf(message: Readable): AsyncIterable<Uint8Array> {
  return { [Symbol.asyncIterator]: () => message.iterator({ destroyOnReturn: false }) }
}

/** The named path parameter, which the route's pattern has. */
export function parameter(request: ApiRequest, name: string): string {
  return request.parameters[name] ?? ''
}

/** Docker's boolean query values: anything but empty, `0`, `false`, `no`, `none` is true. */
export function flag(request: ApiRequest, name: string): boolean {
  const value = (request.query.get(name) ?? '').trim().toLowerCase()
  return !['', '0', 'no', 'false', 'none'].includes(value)
}

/**
 * The `version` query parameter of an optimistic write.
 * @throws INVALID_ARGUMENT when it is absent or no number, in Docker's words
 */
export function versionParameter(request: ApiRequest, subject: string): number {
  const text = request.query.get('version') ?? ''
  if (!/^\d{1,15}$/.test(text)) {
    throw new SwarmError(
      'INVALID_ARGUMENT',
      `invalid ${subject} version '${text}': strconv.ParseUint: parsing "${text}": invalid syntax`,
    )
  }
  return Number(text)
}

/**
 * A time that a query parameter names: seconds since 1970, with a fraction, or RFC 3339. Undefined
 * without one. @throws INVALID_ARGUMENT
 */
export function momentParameter(request: ApiRequest, name: string): number | undefined {
  const text = request.query.get(name) ?? ''
  if (text === '') return undefined
  const ms = /^\d+(\.\d+)?$/.test(text) ? Number(text) * 1000 : Date.parse(text)
  if (!Number.isNaN(ms)) return ms
  throw new SwarmError('INVALID_ARGUMENT', `${name}: "${text}" is not a valid time`)
}

/** The body as JSON. @throws INVALID_ARGUMENT */
export async function jsonBody(request: ApiRequest): Promise<unknown> {
  const text = await bodyText(request)
  if (text === '') return {}
  const body = parsed(text)
  if (countValues(body, JSON_VALUES_MAX) <= JSON_VALUES_MAX) return body
  throw new SwarmError('INVALID_ARGUMENT', `request body: more than ${JSON_VALUES_MAX} values`)
}

function parsed(text: string): unknown {
  try {
    return parseJson(text)
  } catch (cause) {
    throw new SwarmError('INVALID_ARGUMENT', 'request body: invalid JSON', { cause })
  }
}

/** How many values there are in `root`; counts no further than a little beyond `most`. */
function countValues(root: unknown, most: number): number {
  const rest: unknown[] = [root]
  let count = 0
  while (rest.length > 0 && count <= most) {
    const value = rest.pop()
    count += 1
    if (typeof value !== 'object' || value === null) continue
    for (const member of Object.values(value)) rest.push(member)
  }
  return count
}

async function bodyText(request: ApiRequest): Promise<string> {
  return Buffer.from(await wholeBody(request.body)).toString('utf8')
}

/** All bytes of a body that memory has room for. @throws INVALID_ARGUMENT when it is larger */
export async function wholeBody(
  body: AsyncIterable<Uint8Array>,
  bytesMax = JSON_BODY_BYTES_MAX,
): Promise<Uint8Array> {
  const chunks: Uint8Array[] = []
  let sizeBytes = 0
  for await (const chunk of body) {
    sizeBytes += chunk.byteLength
    if (sizeBytes > bytesMax) {
      throw new SwarmError('INVALID_ARGUMENT', `request body: larger than ${bytesMax} bytes`)
    }
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}
