/**
 * A small in-memory registry on loopback for tests. It can require credentials and inject failures.
 */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { isDigest, sha256, type Digest } from '../oci/digest.ts'
import type { Blob, Layout } from './image-fixtures.ts'

/** The authentication scheme, and the accepted `user:password`. */
type Authentication = { readonly type: 'basic' | 'token'; readonly user: string }

/** Handles a request instead of the registry. Returns false to let the registry handle it. */
type Interceptor = (requestLine: string, response: ServerResponse) => boolean

const TOKEN = 'a-token'

/** A registry that stops when it is disposed. */
export class TestRegistry implements AsyncDisposable {
  readonly blobs = new Map<Digest, Uint8Array>()
  /** Manifests, keyed by both `path:tag` and `path@digest`. */
  readonly manifests = new Map<string, { readonly mediaType: string; readonly digest: Digest }>()
  /** The request log, such as `GET /v2/web/manifests/1`, including the range if there was one. */
  readonly requests: string[] = []
  authentication: Authentication | undefined
  intercept: Interceptor = () => false
  readonly #server: Server = createServer((request, response) => {
    this.#handle(request, response).catch(() => response.destroy())
  })

  static async start(): Promise<TestRegistry> {
    const registry = new TestRegistry()
    await new Promise<void>((resolve) => registry.#server.listen(0, '127.0.0.1', resolve))
    return registry
  }

  /** `127.0.0.1:port` */
  get host(): string {
    const { port } = this.#server.address() as AddressInfo
    return `127.0.0.1:${port}`
  }

  /** Stores an image under `path:tag`. */
  add(path: string, tag: string, { layout, root }: { layout: Layout; root: Blob }): void {
    for (const [digest, content] of layout.blobs) {
      this.blobs.set(digest, content)
      const mediaType = mediaTypeOf(content)
      if (mediaType !== '') this.manifests.set(`${path}@${digest}`, { mediaType, digest })
    }
    this.manifests.set(`${path}:${tag}`, root)
  }

  /** Counts the logged requests that match `pattern`. */
  count(pattern: RegExp): number {
    return this.requests.filter((line) => pattern.test(line)).length
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { method = '', url = '', headers } = request
    const requestLine = `${method} ${url}${headers.range === undefined ? '' : ` ${headers.range}`}`
    this.requests.push(requestLine)
    if (this.intercept(requestLine, response)) return
    const { pathname, searchParams } = new URL(url, 'http://registry')
    if (this.#handleAuthentication(pathname, headers.authorization, response)) return
    const [, path = '', kind, rest = ''] =
      /^\/v2\/(.+)\/(manifests|blobs)\/(.*)$/.exec(pathname) ?? []
    if (rest.startsWith('uploads/')) await this.#upload(request, response, { path, searchParams })
    else if (kind === 'manifests' && method === 'PUT') {
      await this.#storeManifest(request, path, rest)
      send(response, 201, '')
    } else if (kind === 'manifests') this.#sendManifest(response, path, rest)
    else if (kind === 'blobs') this.#sendBlob(response, rest, headers.range)
    else send(response, pathname === '/v2/' ? 200 : 404, '')
  }

  /** Issues tokens and rejects unauthenticated requests. Returns true if it sent a response. */
  #handleAuthentication(
    pathname: string,
    authorization: string | undefined,
    response: ServerResponse,
  ): boolean {
    if (pathname === '/token') {
      const hasValidCredentials =
        authorization === basicAuthorization(this.authentication?.user ?? '')
      send(response, hasValidCredentials ? 200 : 401, JSON.stringify({ token: TOKEN }))
      return true
    }
    if (this.#isAuthorised(authorization)) return false
    const bearer = `Bearer realm="http://${this.host}/token",service="test",scope="some:scope"`
    const challenge = this.authentication?.type === 'token' ? bearer : 'Basic realm="test"'
    const body = errorBody('UNAUTHORIZED', 'authentication required')
    send(response, 401, body, { 'www-authenticate': challenge })
    return true
  }

  #isAuthorised(authorization: string | undefined): boolean {
    if (this.authentication === undefined) return true
    const { type, user } = this.authentication
    return authorization === (type === 'token' ? `Bearer ${TOKEN}` : basicAuthorization(user))
  }

  async #storeManifest(request: IncomingMessage, path: string, reference: string): Promise<void> {
    const content = await readBody(request)
    const digest = sha256(content)
    const mediaType = request.headers['content-type'] ?? ''
    this.blobs.set(digest, content)
    this.manifests.set(`${path}@${digest}`, { mediaType, digest })
    if (!isDigest(reference)) this.manifests.set(`${path}:${reference}`, { mediaType, digest })
  }

  #sendManifest(response: ServerResponse, path: string, reference: string): void {
    const key = isDigest(reference) ? `${path}@${reference}` : `${path}:${reference}`
    const found = this.manifests.get(key)
    const content = found && this.blobs.get(found.digest)
    if (found === undefined || content === undefined) {
      send(response, 404, errorBody('MANIFEST_UNKNOWN', 'manifest unknown'))
    } else {
      const headers = { 'content-type': found.mediaType, 'docker-content-digest': found.digest }
      send(response, 200, content, headers)
    }
  }

  #sendBlob(response: ServerResponse, digest: string, range: string | undefined): void {
    const content = isDigest(digest) ? this.blobs.get(digest) : undefined
    const offset = Number(/^bytes=(\d+)-$/.exec(range ?? '')?.[1] ?? 0)
    if (content === undefined) send(response, 404, errorBody('BLOB_UNKNOWN', 'blob unknown'))
    else if (offset === 0) send(response, 200, content)
    else {
      const last = content.length - 1
      send(response, 206, content.subarray(offset), {
        'content-range': `bytes ${offset}-${last}/${content.length}`,
      })
    }
  }

  async #upload(
    request: IncomingMessage,
    response: ServerResponse,
    { path, searchParams }: { readonly path: string; readonly searchParams: URLSearchParams },
  ): Promise<void> {
    const mount = searchParams.get('mount')
    if (request.method === 'POST') {
      if (isDigest(mount) && this.blobs.has(mount)) {
        send(response, 201, '')
        return
      }
      send(response, 202, '', { location: `/v2/${path}/blobs/uploads/0?state=a` })
      return
    }
    const content = await readBody(request)
    const digest = sha256(content)
    const isValid = searchParams.get('digest') === digest
    if (isValid) this.blobs.set(digest, content)
    send(response, isValid ? 201 : 400, isValid ? '' : errorBody('DIGEST_INVALID', 'wrong digest'))
  }
}

/** Builds the body of a registry error response. */
export function errorBody(code: string, message: string): string {
  return JSON.stringify({ errors: [{ code, message }] })
}

/** Sends a complete response. */
export function send(
  response: ServerResponse,
  status: number,
  body: string | Uint8Array,
  headers: Readonly<Record<string, string>> = {},
): void {
  response.writeHead(status, { 'content-length': Buffer.byteLength(body), ...headers }).end(body)
}

function basicAuthorization(user: string): string {
  return `Basic ${Buffer.from(user).toString('base64')}`
}

async function readBody(request: IncomingMessage): Promise<Buffer> {
  const parts: Buffer[] = []
  for await (const part of request) parts.push(part as Buffer)
  return Buffer.concat(parts)
}

function mediaTypeOf(content: Uint8Array): string {
  try {
    const { mediaType } = JSON.parse(Buffer.from(content).toString()) as { mediaType?: string }
    return mediaType ?? ''
  } catch {
    return ''
  }
}
