/**
 * HTTP/1.1 for registries, on `node:http`. Unlike `fetch`, it supports proxies, TLS settings for
 * each host, and every port. It has no timeouts of its own; callers set them for each request.
 */
import type { LookupAddress } from 'node:dns'
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { Agent, request as httpRequest } from 'node:http'
import type { ClientRequest, ClientRequestArgs, IncomingMessage } from 'node:http'
import { isIP, type Socket } from 'node:net'
import { Readable } from 'node:stream'
import { connect as connectTls } from 'node:tls'
import { callbackify } from 'node:util'
import { flooredTimeMs, isClockBehind, type Clock } from '../../../base/clock.ts'
import { abortAfter, rejectOnAbort } from '../../../base/deadline.ts'
import { isSwarmError } from '../../../base/errors.ts'
import { Certificates, isTrustedAt, type TlsSettings } from './certificates.ts'
import { dial } from './dial.ts'
import type { Fetcher, HttpRequest, RegistryTraffic } from './fetcher.ts'
import { bareHostname, portOf } from './hosts.ts'
import { ProxyError } from './proxy-error.ts'
import { proxyFor, type Environment, type Proxy } from './proxy.ts'

/** How long an idle connection is kept. Reuse saves two round trips per request. */
const IDLE_TIMEOUT_MS = 10_000
const DEFAULT_HEADERS = { 'User-Agent': 'skein', 'Accept-Encoding': 'identity' }
const STATUSES_WITHOUT_BODY = new Set([204, 205, 304])

interface TransportOptions {
  readonly environment: Environment
  readonly certsDirectory: string
  readonly traffic?: RegistryTraffic | undefined
}

interface Route {
  readonly url: URL
  readonly proxy: Proxy | undefined
  /** Undefined for plain HTTP. */
  readonly tls: Tls | undefined
}

interface Tls {
  readonly settings: TlsSettings
  readonly isInsecure: boolean
}

type Limits = Pick<HttpRequest, 'signal' | 'connectTimeoutMs'>

interface PoolOptions extends ClientRequestArgs {
  /** Requests with the same key may share a connection. */
  readonly poolKey: string
  readonly open: () => Promise<Socket>
}

/** Pools connections that the requests themselves know how to open. */
class ConnectionPool extends Agent {
  override getName({ poolKey }: PoolOptions): string {
    return poolKey
  }

  override createConnection(
    { open }: PoolOptions,
    done?: (error: Error | null, socket: Socket) => void,
  ): undefined {
    if (done !== undefined) callbackify(open)(done)
  }
}

export function httpTransport(clock: Clock, options: TransportOptions): Fetcher {
  const transport = new HttpTransport(clock, options)
  return (url, request) => transport.fetch(new URL(url), request)
}

class HttpTransport {
  readonly #clock: Clock
  readonly #environment: Environment
  readonly #certificates: Certificates
  readonly #traffic: RegistryTraffic
  readonly #pool = new ConnectionPool({ keepAlive: true, timeout: IDLE_TIMEOUT_MS })
  /** The pending name lookups. They cannot be cancelled, and Node runs only two at a time. */
  readonly #lookups = new Map<string, Promise<LookupAddress[]>>()

  constructor(clock: Clock, { environment, certsDirectory, traffic }: TransportOptions) {
    this.#traffic = traffic ?? { receivedBytes: 0 }
    this.#clock = clock
    this.#environment = environment
    this.#certificates = new Certificates(certsDirectory)
  }

  async fetch(url: URL, request: HttpRequest): Promise<Response> {
    const { method, headers, registry } = request
    const proxy = proxyFor(url, this.#environment)
    const settings =
      url.protocol === 'https:'
        ? await this.#certificates.settingsFor([url.host, registry.host], request.authorities)
        : undefined
    const tls = settings && { settings, isInsecure: registry.isInsecure }
    // A proxy forwards plain HTTP itself, and tunnels HTTPS.
    const forwarder = tls === undefined ? proxy : undefined
    const options: PoolOptions = {
      agent: this.#pool,
      poolKey: [url.origin, settings?.id, registry.isInsecure].join(' '),
      open: () => this.#open({ url, proxy, tls }, request),
      method,
      path: `${forwarder ? url.origin : ''}${url.pathname}${url.search}`,
      headers: { Host: url.host, ...DEFAULT_HEADERS, ...headers, ...forwarder?.headers },
    }
    const message = await exchange(httpRequest(options), request)
    if (forwarder !== undefined && message.statusCode === 407) {
      message.destroy()
      throw new ProxyError(forwarder, { status: message.statusCode })
    }
    return toResponse(message, method, this.#traffic)
  }

  async #open({ url, proxy, tls }: Route, limits: Limits): Promise<Socket> {
    const socket = await (proxy === undefined
      ? this.#dial(url, limits)
      : this.#openProxied(url, proxy, limits))
    return tls === undefined
      ? socket
      : await startTls(this.#clock, socket, { url, ...tls }, limits.signal)
  }

  async #dial(url: URL, { signal, connectTimeoutMs }: Limits): Promise<Socket> {
    const addresses = await rejectOnAbort(signal, this.#lookUp(bareHostname(url)))
    using limit =
      connectTimeoutMs === undefined
        ? undefined
        : abortAfter(this.#clock, connectTimeoutMs, signal, (hasExpired) =>
            hasExpired
              ? new Error(`no connection within ${connectTimeoutMs / 1_000} s`)
              : signal.reason,
          )
    const limited = limit?.signal ?? signal
    try {
      return (await dial(this.#clock, { addresses, port: portOf(url) }, limited)).setNoDelay()
    } catch (error) {
      throw limit?.signal.aborted === true ? limit.signal.reason : error
    }
  }

  #lookUp(hostname: string): Promise<LookupAddress[]> {
    const pending =
      this.#lookups.get(hostname) ??
      lookup(hostname, { all: true }).finally(() => this.#lookups.delete(hostname))
    this.#lookups.set(hostname, pending)
    return pending
  }

  async #openProxied(target: URL, proxy: Proxy, limits: Limits): Promise<Socket> {
    const { url } = proxy
    const { signal } = limits
    try {
      const settings =
        url.protocol === 'https:' ? await this.#certificates.settingsFor([url.host]) : undefined
      const tls = settings && { settings, isInsecure: false }
      const socket = await this.#open({ url, proxy: undefined, tls }, limits)
      return target.protocol === 'https:' ? await tunnel(socket, target, proxy, signal) : socket
    } catch (error) {
      throw error instanceof ProxyError || isSwarmError(error)
        ? error
        : new ProxyError(proxy, { cause: error })
    }
  }
}

/** If the clock is behind the floor, a certificate that is valid at the floor is accepted too. */
async function startTls(
  clock: Clock,
  socket: Socket,
  { url, settings, isInsecure }: Tls & { readonly url: URL },
  signal: AbortSignal,
): Promise<Socket> {
  const host = bareHostname(url)
  const usesFloor = !isInsecure && isClockBehind(clock)
  const options = { secureContext: settings.context, rejectUnauthorized: !isInsecure && !usesFloor }
  const secure = connectTls({ ...options, socket, host, ...(!isIP(host) && { servername: host }) })
  try {
    await once(secure, 'secureConnect', { signal })
    if (!usesFloor || secure.authorized) return secure
    if (isTrustedAt(secure, { host, settings, timeMs: flooredTimeMs(clock) })) return secure
    const code = String(secure.authorizationError)
    throw Object.assign(new Error(`its certificate was refused (${code})`), { code })
  } catch (error) {
    secure.on('error', () => undefined).destroy()
    throw error
  }
}

/** Asks the proxy at the other end of `socket` to connect it to `target`. */
async function tunnel(
  socket: Socket,
  target: URL,
  proxy: Proxy,
  signal: AbortSignal,
): Promise<Socket> {
  const authority = `${target.hostname}:${portOf(target)}`
  const request = httpRequest({
    createConnection: () => socket,
    method: 'CONNECT',
    path: authority,
    headers: { Host: authority, Connection: 'keep-alive', ...DEFAULT_HEADERS, ...proxy.headers },
  })
  try {
    const [response] = (await once(request.end(), 'connect', { signal })) as [IncomingMessage]
    const { statusCode: status = 0 } = response
    if (status < 200 || status > 299) throw new ProxyError(proxy, { status })
    return socket
  } catch (error) {
    request.on('error', () => undefined)
    socket.destroy()
    throw error
  }
}

/** Sends the request and waits for the response's headers, which may precede the body's end. */
function exchange(
  outgoing: ClientRequest,
  { body, signal }: HttpRequest,
): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const source = Readable.from(body ?? [], { objectMode: false })
    let incoming: IncomingMessage | undefined
    const fail = (error: Error): void => {
      reject(error)
      incoming?.destroy(error)
      outgoing.destroy(error)
    }
    const onAbort = (): void => fail(signal.reason as Error)
    signal.addEventListener('abort', onAbort, { once: true })
    outgoing.on('error', reject).once('close', () => {
      signal.removeEventListener('abort', onAbort)
      source.destroy()
    })
    outgoing.once('response', (message) => {
      incoming = message
      // A server that answers early does not want the rest of the body.
      message.once('end', () => outgoing.writableEnded || outgoing.destroy())
      resolve(message)
    })
    if (signal.aborted) onAbort()
    else if (body === undefined) outgoing.end()
    else source.on('error', fail).pipe(outgoing)
  })
}

function toResponse(message: IncomingMessage, method: string, traffic: RegistryTraffic): Response {
  const { statusCode: status = 0, headersDistinct } = message
  if (status < 200 || status > 599) {
    message.destroy()
    throw new Error(`invalid HTTP status ${status}`)
  }
  const headers = Object.entries(headersDistinct).flatMap(([name, values = []]) =>
    values.map((value): [string, string] => [name, value]),
  )
  if (method === 'HEAD' || STATUSES_WITHOUT_BODY.has(status)) {
    message.resume()
    return new Response(null, { status, headers })
  }
  const chunks = message[Symbol.asyncIterator]()
  const body = new ReadableStream<Uint8Array>({
    async pull(controller) {
      const next = await chunks.next()
      if (next.done === true) {
        controller.close()
        return
      }
      const chunk = next.value as Uint8Array
      traffic.receivedBytes += chunk.length
      controller.enqueue(chunk)
    },
    cancel() {
      // Draining a response that has fully arrived keeps its connection reusable.
      if (message.complete) message.read()
      else message.destroy()
    },
  })
  return new Response(body, { status, headers })
}
