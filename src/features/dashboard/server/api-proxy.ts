/** Passes the browser's reads, and its requests to plan or deploy a stack, on to the API. */
import type { IncomingMessage } from 'node:http'
import { Readable } from 'node:stream'
import { ACCESS_HEADER } from '../../../http/callers.ts'
import type { Reply } from '../../../http/reply.ts'
import { drainableBody, readBody } from '../../../http/request.ts'
import type { Query } from '../../../client/connection.ts'
import type { Session } from './sessions.ts'

/** A request from a browser that is signed in. */
export interface SessionRequest {
  readonly session: Session
  readonly message: IncomingMessage
  /** Still percent-encoded. */
  readonly path: string
  readonly query: URLSearchParams
  /** Aborts when the browser disconnects, the session ends or the server closes. */
  readonly signal: AbortSignal
}

/** Whatever the role, reads have read-only access, so that the daemon masks secrets. */
const READ_HEADERS = { [ACCESS_HEADER]: 'read' }

/** Answers `GET /api/PATH`. It reuses connections, since each may cost an `ssh` process. */
export async function proxyRead(request: SessionRequest): Promise<Reply> {
  const response = await request.session.identity.client('ui').open('GET', apiPath(request), {
    query: toQuery(request.query),
    headers: READ_HEADERS,
    signal: request.signal,
    hasOwnConnection: false,
  })
  return relay(response)
}

/** Returns the body for `/stream/PATH`. */
export function streamRead(request: SessionRequest): AsyncIterable<Uint8Array> {
  const { session, query, signal } = request
  const client = session.identity.client('ui')
  return client.download(apiPath(request), toQuery(query), signal, READ_HEADERS)
}

/** The path is built from the name, so that no name can select another route. */
export async function proxyStack(
  { session, message, query, signal }: SessionRequest,
  name: string,
  step: 'plan' | 'deploy',
): Promise<Reply> {
  const client = session.writer('stack deploy')
  const body = await readBody(drainableBody(message))
  const response = await client.open('POST', `/skein/stacks/${encodeURIComponent(name)}/${step}`, {
    query: toQuery(query),
    headers: { 'Content-Type': 'application/json' },
    source: Readable.from([body]),
    signal,
  })
  return relay(response)
}

function apiPath({ path }: SessionRequest): string {
  return path.slice(path.indexOf('/', 1))
}

function toQuery(query: URLSearchParams): Query {
  return Object.fromEntries([...query.keys()].map((name) => [name, query.getAll(name)]))
}

function relay(response: IncomingMessage): Reply {
  const contentType = response.headers['content-type'] ?? 'application/octet-stream'
  return { type: 'stream', status: response.statusCode ?? 200, contentType, chunks: response }
}
