/** The server of `--metrics-addr`, which serves `../routes.ts` and nothing else of the API. */
import type { IncomingMessage, ServerOptions } from 'node:http'
import type { TlsOptions } from 'node:tls'
import { HttpServer } from '../../../http/http-server.ts'
import type { Reply } from '../../../http/reply.ts'
import { Router } from '../../../http/router.ts'
import { toHttpError } from '../../../http/status.ts'
import { metricsRoutes, type MetricsHandler } from '../routes.ts'
import type { ApiComponents } from '../../../api/components.ts'
import { AssertionError } from '../../../base/assert.ts'
import { SwarmError, isSwarmError } from '../../../base/errors.ts'
import { printableLine } from '../../../base/printable.ts'
import { PortAccess } from './port-access.ts'
import type { MetricsComponents } from '../interfaces.ts'
import type { MetricsPortOptions } from '../../../http/port-settings.ts'

/** @limit monitoring Connections to the metrics port. Prometheus may open one for each node. */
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

interface Credentials {
  readonly token: string | undefined
  readonly tls: TlsOptions | undefined
}

export class MetricsServer {
  readonly http: HttpServer
  readonly #components: ApiComponents & MetricsComponents
  readonly #access: PortAccess
  readonly #router: Router<MetricsHandler>

  constructor(
    components: ApiComponents & MetricsComponents,
    options: MetricsPortOptions,
    { token, tls }: Credentials,
  ) {
    this.#components = components
    this.#access = new PortAccess(options, token)
    this.#router = new Router(metricsRoutes(components))
    const listener =
      tls === undefined
        ? process.getBuiltinModule('node:http').createServer(HTTP_OPTIONS)
        : process
            .getBuiltinModule('node:https')
            .createServer({ ...HTTP_OPTIONS, ...tls, handshakeTimeout: CLIENT_TIMEOUT_MS })
    listener.maxConnections = CONNECTIONS_MAX
    this.http = new HttpServer(
      components,
      {
        headers: () => ({ 'X-Content-Type-Options': 'nosniff' }),
        handle: (message, signal) => this.#respond(message, signal),
      },
      listener,
    )
  }

  async #respond(message: IncomingMessage, signal: AbortSignal): Promise<Reply> {
    const { method = 'GET', url = '/', headers } = message
    const [path = '/', search = ''] = url.split('?', 2)
    const query = new URLSearchParams(search)
    const rejection = this.#access.check(path, query, headers)
    if (rejection !== undefined) return rejection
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
