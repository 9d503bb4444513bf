/**
 * A request as handlers see it: path parameters, query, body, and a signal that aborts when the
 * client disconnects or the server closes. Body sizes are limited.
 */
import type { IncomingHttpHeaders } from 'node:http'
import type { Readable } from 'node:stream'
import { readAtMost } from '../base/bounded-read.ts'
import { invalidArgument, SwarmError } from '../base/errors.ts'
import { TIME_FORMS, parseTime } from '../formats/timestamp.ts'
import type { Requester } from '../identity/requester.ts'
import { parseJson } from './go-json.ts'
import type { Caller } from './callers.ts'

/**
 * Maximum size of a JSON body; larger bodies are rejected with INVALID_ARGUMENT. For comparison, a
 * transaction is at most 1.5 MiB.
 * @limit access JSON body of an API request.
 */
const JSON_BODY_BYTES_MAX = 4 * 1024 * 1024

/**
 * Maximum number of values in a JSON body; bodies with more are rejected with INVALID_ARGUMENT.
 * This limits CPU time, whereas the size limit only protects memory. Large stacks have a few
 * hundred values per service.
 * @limit access Values in an API request. This allows a service about 4,000 published ports,
 * counting each port of a range.
 */
export const JSON_VALUES_MAX = 20_000

export interface ApiRequest {
  /** Set for a step of a dry run, which changes only a copy of the store. */
  readonly isDryRun?: boolean
  readonly method: string
  /** The path without its version prefix. */
  readonly path: string
  /** The Docker API version that the client requested. Defaults to the latest. */
  readonly apiVersion: string
  readonly parameters: Readonly<Record<string, string>>
  readonly query: URLSearchParams
  readonly headers: IncomingHttpHeaders
  readonly body: AsyncIterable<Uint8Array>
  /** Aborts when the client disconnects or the server closes. */
  readonly signal: AbortSignal
  /** The idempotency key of this call: the client's `Skein-Request-Id`, or a generated ID. */
  readonly requestId: string
  /** The credentials for the base images of a build, from `X-Registry-Config`. */
  readonly registryConfig?: string
  /** The registry credentials from `X-Registry-Auth`, or an empty string. */
  readonly registryAuth: string
  /** The `User-Agent` header, or an empty string. */
  readonly userAgent: string
  /** Whether the request comes from the skein CLI. */
  readonly isSkeinClient: boolean
  /** The user who made the request, for the audit log. */
  readonly requester: Requester
  /** The user's access, if known. Streams must mask secrets for read-only users themselves. */
  readonly caller?: Caller | undefined
  /** Present if the caller is a deploy key. */
  readonly key?: KeyLimits
}

/** The checks that depend on a request's body. Each throws PERMISSION_DENIED to refuse it. */
export interface KeyLimits {
  /** Receives the actions of a transaction before it is proposed. */
  admitActions(actions: readonly object[]): Promise<void>
  /** Lets a handler refuse a service's spec before it reads the objects that the spec names. */
  admitService(spec: object): Promise<void>
  /** `field` says where the user has named the image. */
  admitImageUse(reference: string, field: string): void
  /** Admits storing images under these names, and records the owners of new repositories. */
  claimImages(references: readonly string[]): Promise<void>
}

/**
 * Wraps a message body so that a handler can stop reading halfway and the rest can still be
 * discarded. Otherwise a client that sends everything before it reads would never get the reply.
 */
export function drainableBody(message: Readable): AsyncIterable<Uint8Array> {
  return { [Symbol.asyncIterator]: () => message.iterator({ destroyOnReturn: false }) }
}

/** Returns a path parameter, which the route's pattern must declare. */
export function parameter(request: ApiRequest, name: string): string {
  return request.parameters[name] ?? ''
}

/**
 * Parses a boolean query parameter as Docker does: every value is true except the empty string,
 * `0`, `false`, `no` and `none`.
 */
export function flag(request: ApiRequest, name: string): boolean {
  const value = (request.query.get(name) ?? '').trim().toLowerCase()
  return !['', '0', 'no', 'false', 'none'].includes(value)
}

/**
 * Parses the `version` query parameter of an optimistic write.
 * @throws INVALID_ARGUMENT with Docker's message if it is missing or not a number
 */
export function versionParameter(request: ApiRequest, subject: string): number {
  const text = request.query.get('version') ?? ''
  if (!/^\d{1,15}$/.test(text)) {
    throw invalidArgument(
      `invalid ${subject} version '${text}': strconv.ParseUint: parsing "${text}": invalid syntax`,
    )
  }
  return Number(text)
}

/**
 * Parses a query parameter as fractional Unix seconds or RFC 3339, and returns milliseconds.
 * Returns undefined if the parameter is not set. @throws INVALID_ARGUMENT
 */
export function timeParameter(request: ApiRequest, name: string): number | undefined {
  const text = request.query.get(name) ?? ''
  if (text === '') return undefined
  const ms = parseTime(text)
  if (!Number.isNaN(ms)) return ms
  throw invalidArgument(`${name}: "${text}" is not a valid time; use ${TIME_FORMS}`)
}

/** Reads the body and parses it as JSON. @throws INVALID_ARGUMENT */
export async function jsonBody(request: ApiRequest): Promise<unknown> {
  const text = await bodyText(request)
  if (text === '') return {}
  const body = parseBody(text)
  if (countValues(body, JSON_VALUES_MAX) <= JSON_VALUES_MAX) return body
  throw invalidArgument(
    `request body: it has more than ${JSON_VALUES_MAX} values, which is the limit`,
  )
}

function parseBody(text: string): unknown {
  try {
    return parseJson(text)
  } catch (cause) {
    throw new SwarmError('INVALID_ARGUMENT', 'request body: invalid JSON', { cause })
  }
}

/** Counts the values in `root`, and stops once the count exceeds `limit`. */
export function countValues(root: unknown, limit: number): number {
  const stack: unknown[] = [root]
  let count = 0
  while (stack.length > 0 && count <= limit) {
    const value = stack.pop()
    count += 1
    if (typeof value !== 'object' || value === null) continue
    for (const child of Object.values(value)) stack.push(child)
  }
  return count
}

async function bodyText(request: ApiRequest): Promise<string> {
  return (await readBody(request.body)).toString('utf8')
}

/** Reads a whole body into memory. @throws INVALID_ARGUMENT if it is larger than `maxBytes` */
export async function readBody(
  body: AsyncIterable<Uint8Array>,
  maxBytes = JSON_BODY_BYTES_MAX,
): Promise<Buffer> {
  return await readAtMost(body, maxBytes, 'request body')
}
