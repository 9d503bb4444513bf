/**
 * The TCP port of `--metrics-addr`, which serves `api/metrics/` and nothing else of the API. If the
 * address is in use or not assigned yet, the node runs without the port, reports why, and keeps
 * retrying: monitoring must not keep an unattended node from starting.
 */
import type { IncomingMessage, ServerOptions } from 'node:http'
import type { Socket } from 'node:net'
import type { TlsOptions } from 'node:tls'
import { HttpServer } from '../../api/http/http-server.ts'
import type { Reply } from '../../api/http/reply.ts'
import { Router } from '../../api/http/router.ts'
import { toHttpError } from '../../api/http/status.ts'
import { metricsRoutes } from '../../api/metrics/metrics-routes.ts'
import type { MetricsHandler } from '../../api/metrics/metrics-routes.ts'
import type { MetricsEndpoint } from '../../api/metrics/ports.ts'
import type { ApiComponents } from '../../api/ports.ts'
import { AssertionError } from '../../base/assert.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { printableLine } from '../../base/printable.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { systemErrorCode } from '../../base/storage-error.ts'
import { formatHostPort } from '../../mesh/addresses.ts'
import { readTlsOptions, readToken } from './credential-files.ts'
import { PortAccess } from './port-access.ts'
import type { MetricsPortOptions } from './port-options.ts'

/** Backoff between attempts to listen. */
const RETRY_BACKOFF = { backoffMinMs: 1_000, backoffMaxMs: 30_000 }

/** Further connections are closed. Prometheus may open one for each node of the swarm. */
const CONNECTIONS_MAX = 512

/** The time that a client gets for the TLS handshake, and then for sending its request. */
const CLIENT_TIMEOUT_MS = 20_000

/** Unlike the API socket, this port faces the network and accepts no uploads or upgrades. */
const HTTP_OPTIONS: ServerOptions = {
  requestTimeout: CLIENT_TIMEOUT_MS,
  // Longer than common scrape intervals, so that a scrape rarely needs a new handshake.
  keepAliveTimeout: 150_000,
  shouldUpgradeCallback: () => false,
}

const LISTEN_ERRORS: Readonly<Record<string, string>> = {
  EADDRINUSE: 'the address is in use by another program',
  EADDRNOTAVAIL: 'this machine does not have that address',
  EACCES: 'only root can use that port',
}

interface Credentials {
  readonly token: string | undefined
  readonly tls: TlsOptions | undefined
}

/** @throws INVALID_ARGUMENT if the token or a TLS file is unusable */
export async function startMetricsServer(
  components: ApiComponents,
  options: MetricsPortOptions,
): Promise<MetricsServer> {
  const token = options.tokenFile === undefined ? undefined : await readToken(options.tokenFile)
  const tls = options.tls === undefined ? undefined : await readTlsOptions(options.tls)
  const server = new MetricsServer(components, options, { token, tls })
  await server.start()
  return server
}

export class MetricsServer implements MetricsEndpoint, AsyncDisposable {
  readonly url: string
  readonly #components: ApiComponents
  readonly #options: MetricsPortOptions
  readonly #access: PortAccess
  readonly #router: Router<MetricsHandler>
  readonly #server: HttpServer
  readonly #loop: RetryLoop
  /** Includes connections in the TLS handshake, which the HTTP server cannot close. */
  readonly #sockets = new Set<Socket>()
  #problem: string | undefined

  constructor(components: ApiComponents, options: MetricsPortOptions, { token, tls }: Credentials) {
    const { host = '::', port } = options
    this.url = `${tls === undefined ? 'http' : 'https'}://${formatHostPort({ host, port })}`
    this.#components = components
    this.#options = options
    this.#access = new PortAccess(options, token)
    this.#router = new Router(metricsRoutes(components))
    const listener =
      tls === undefined
        ? process.getBuiltinModule('node:http').createServer(HTTP_OPTIONS)
        : process
            .getBuiltinModule('node:https')
            .createServer({ ...HTTP_OPTIONS, ...tls, handshakeTimeout: CLIENT_TIMEOUT_MS })
    listener.maxConnections = CONNECTIONS_MAX
    listener.on('connection', (socket: Socket) => {
      this.#sockets.add(socket)
      socket.once('close', () => this.#sockets.delete(socket))
    })
    listener.on('error', (error) => {
      // `#listen` reports the errors that occur before the port is open.
      if (listener.listening) components.log.warn({ err: error }, 'could not accept a connection')
    })
    this.#server = new HttpServer(
      components,
      {
        headers: () => ({ 'X-Content-Type-Options': 'nosniff' }),
        handle: (message, signal) => this.#respond(message, signal),
      },
      listener,
    )
    this.#loop = new RetryLoop(components, RETRY_BACKOFF, {
      isNeeded: () => !listener.listening,
      attempt: () => this.#listen(),
    })
  }

  get problem(): string | undefined {
    return this.#problem
  }

  /** Makes the first attempt to listen. The retry loop makes any further ones. */
  async start(): Promise<void> {
    await this.#listen()
    this.#loop.failed()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#loop.stop()
    await this.#loop.settled()
    const closed = this.#server.close()
    for (const socket of this.#sockets) socket.destroy()
    await closed
  }

  async #listen(): Promise<void> {
    const { log } = this.#components
    try {
      await this.#server.listen(this.#options)
      this.#problem = undefined
      log.info({ url: this.url }, 'metrics port is listening')
    } catch (error) {
      const reason = LISTEN_ERRORS[systemErrorCode(error) ?? ''] ?? errorText(error)
      const problem = `${this.url}: ${reason}; choose another address with --metrics-addr`
      if (problem !== this.#problem) log.warn({ reason: problem }, 'metrics port is not listening')
      this.#problem = problem
    }
  }

  async #respond(message: IncomingMessage, signal: AbortSignal): Promise<Reply> {
    const { method = 'GET', url = '/', headers } = message
    const [path = '/', search = ''] = url.split('?', 2)
    const query = new URLSearchParams(search)
    const refusal = this.#access.refusal(path, query, headers)
    if (refusal !== undefined) return refusal
    try {
      const match = this.#router.match(method, path)
      if (match === undefined) throw new SwarmError('NOT_FOUND', 'page not found; try GET /metrics')
      return await match.handler({ parameters: match.parameters, query, headers, signal })
    } catch (error) {
      if (error instanceof AssertionError) throw error
      if (!isSwarmError(error)) this.#components.log.error({ err: error, url }, 'scrape failed')
      const { status, message: text } = toHttpError(error)
      return { type: 'text', status, text: `${printableLine(text)}\n` }
    }
  }
}
