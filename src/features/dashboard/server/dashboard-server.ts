/**
 * The dashboard's web server, which runs in `skein ui` and in a daemon with `--ui-addr`. It is a
 * client of the API and nothing more. Its routes serve only its own pages, and may change.
 *
 * Invariants: `Host` and `Origin` are checked before anything else; only the page, its bundles and
 * signing in work without a session; every change goes through `Session.writer`.
 */
import type { IncomingMessage, Server, ServerOptions } from 'node:http'
import type { Duplex } from 'node:stream'
import * as z from 'zod'
import { HttpServer } from '../../../http/http-server.ts'
import { empty, errorJson, json, type Reply } from '../../../http/reply.ts'
import { Router, route, type Match } from '../../../http/router.ts'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import { splitContext } from '../context-path.ts'
import { proxyRead, proxyStack, streamRead, type SessionRequest } from './api-proxy.ts'
import { PAGE_NAME, type Assets } from './assets.ts'
import { SECURITY_HEADERS, assertSameSite, type Site } from './browser-policy.ts'
import { readMessage } from './messages.ts'
import { actionSchema, performAction } from './perform-action.ts'
import { Sessions, type Identity, type SessionComponents, type SwarmList } from './sessions.ts'
import { runShell } from './shell.ts'
import { WebSockets, offeredToken, type Channel } from './web-sockets.ts'
import { redactError } from '../../../api/access/reader-view.ts'
import { toHttpError } from '../../../http/status.ts'
import { AssertionError } from '../../../base/assert.ts'
import { CommandError } from '../../../base/command-error.ts'
import type { Logger } from '../../../base/log.ts'
import { ApiError, ConnectionError } from '../../../client/connection.ts'

type Target = Pick<SessionRequest, 'path' | 'query'> & { readonly context: string | undefined }

interface Failure {
  readonly message: string
  readonly status: number
}

/** Further connections are closed. @limit access Connections to the dashboard. */
const CONNECTIONS_MAX = 256

/** The request timeout leaves time for a stack file on a slow link. */
export const HTTP_OPTIONS: ServerOptions = {
  headersTimeout: 20_000,
  requestTimeout: 120_000,
  keepAliveTimeout: 60_000,
  shouldUpgradeCallback: ({ headers }) => headers.upgrade?.toLowerCase() === 'websocket',
}

/** The paths that require a session. Any other path is a view or a bundle. */
const PRIVATE_PATH = /^\/(?:session$|swarms$|actions$|(?:api|stream|shell)\/)/

const signInSchema = z.object({ Key: z.string() })

export interface DashboardComponents extends SessionComponents {
  readonly assets: Assets
  readonly site: Site
}

type Handler<T> = (request: SessionRequest, parameters: Match['parameters']) => T | Promise<T>

const ROUTES = new Router<Handler<Reply>>([
  route('GET', '/session', 'read', ({ session }) => json(describe(session.identity))),
  route('DELETE', '/session', 'read', ({ session }) => {
    session.end()
    return empty(204)
  }),
  route('GET', '/swarms', 'read', (request) => {
    const chunks = summaryLines(request.session.swarms(), request.signal)
    return { type: 'stream', status: 200, contentType: 'application/x-ndjson', chunks }
  }),
  route('GET', '/api/{path*}', 'read', proxyRead),
  route('POST', '/actions', 'change', async ({ session, message }) =>
    json(await performAction(session, await readMessage(actionSchema, message))),
  ),
  ...(['plan', 'deploy'] as const).map((step) =>
    route<Handler<Reply>>(
      'POST',
      `/api/skein/stacks/{name}/${step}`,
      'change',
      (request, { name }) => proxyStack(request, name ?? '', step),
    ),
  ),
])

/** A handler resolves to the last message to send, if any. */
const SOCKET_ROUTES = new Router<
  (channel: Channel, ...request: Parameters<Handler<unknown>>) => Promise<object | undefined>
>([
  route('GET', '/stream/{path*}', 'read', async (channel, request) => {
    await channel.sendAll(streamRead(request), request.signal)
    return undefined
  }),
  route('GET', '/shell/{id}', 'change', (channel, request, { id = '' }) =>
    runShell(channel, request, id),
  ),
])

/** Serves the dashboard on `listener`, which must have been created with `HTTP_OPTIONS`. */
export function createDashboardServer(
  components: DashboardComponents,
  listener: Server,
): HttpServer {
  listener.maxConnections = CONNECTIONS_MAX
  return new HttpServer(components, new DashboardHandler(components), listener)
}

class DashboardHandler {
  readonly #components: DashboardComponents
  readonly #sessions: Sessions
  readonly #sockets: WebSockets

  constructor(components: DashboardComponents) {
    this.#components = components
    this.#sessions = new Sessions(components)
    this.#sockets = new WebSockets(components.clock)
  }

  headers(): Readonly<Record<string, string>> {
    return SECURITY_HEADERS
  }

  async handle(message: IncomingMessage, requestSignal: AbortSignal): Promise<Reply> {
    const { method = 'GET', headers } = message
    const { context, ...target } = splitUrl(message)
    let signal = requestSignal
    try {
      assertSameSite(this.#components.site, headers)
      if (!PRIVATE_PATH.test(target.path)) return this.#serveFile(message, target.path)
      if (method === 'POST' && target.path === '/session') return await this.#signIn(message)
      const [, token = ''] = /^Bearer +(\S+)$/i.exec(headers.authorization ?? '') ?? []
      const session = this.#sessions.find(token, message.socket.remoteAddress)
      signal = AbortSignal.any([signal, session.signal])
      const { handler, parameters } = ROUTES.match(method, target.path) ?? noSuchRoute()
      // Signing out ends the whole session, even if its swarm is unreachable.
      const scoped = method === 'DELETE' ? session : await session.within(context, signal)
      return await handler({ ...target, session: scoped, message, signal }, parameters)
    } catch (error) {
      const { status, message: text } = toFailure(error, signal, this.#components.log)
      if (PRIVATE_PATH.test(target.path)) return errorJson(status, text)
      return { type: 'text', status, text: `${text}\n` }
    }
  }

  /**
   * Refuses only foreign pages with an HTTP status. Other errors are sent through the WebSocket,
   * because a page cannot see why its handshake failed.
   */
  upgrade(message: IncomingMessage, connection: Duplex, signal: AbortSignal): Reply | undefined {
    try {
      assertSameSite(this.#components.site, message.headers)
    } catch (error) {
      const { status, message: text } = toFailure(error, signal, this.#components.log)
      return errorJson(status, text)
    }
    this.#sockets.accept(message, connection, (channel) => {
      void this.#serveSocket(channel, message, AbortSignal.any([signal, channel.closed]))
    })
    return undefined
  }

  async #serveSocket(channel: Channel, message: IncomingMessage, open: AbortSignal): Promise<void> {
    const { context, ...target } = splitUrl(message)
    let signal = open
    try {
      const session = this.#sessions.find(offeredToken(message) ?? '', message.socket.remoteAddress)
      session.addSocket(channel.closed)
      signal = AbortSignal.any([signal, session.signal])
      const { handler, parameters } = SOCKET_ROUTES.match('GET', target.path) ?? noSuchRoute()
      const request = { ...target, session: await session.within(context, signal), message, signal }
      channel.close('done', await handler(channel, request, parameters))
    } catch (error) {
      channel.close('failed', toFailure(error, signal, this.#components.log))
    }
  }

  #serveFile({ method, headers }: IncomingMessage, path: string): Reply {
    if (method !== 'GET' && method !== 'HEAD') noSuchRoute()
    const [, name = PAGE_NAME] = /^\/assets\/(.*)$/.exec(path) ?? []
    return this.#components.assets.reply(name, headers)
  }

  async #signIn(message: IncomingMessage): Promise<Reply> {
    const { Key: key } = await readMessage(signInSchema, message)
    const { token, identity } = this.#sessions.start(key.trim(), message.socket.remoteAddress)
    return json({ Token: token, ...describe(identity) })
  }
}

function describe({ role, user, context, swarms }: Identity): object {
  return { Role: role, User: user, Context: context, Contexts: swarms?.contexts }
}

/** @yields each summary as it arrives, so that a silent swarm does not delay the others */
async function* summaryLines(swarms: SwarmList, signal: AbortSignal): AsyncGenerator<Uint8Array> {
  const pending = new Map(swarms.contexts.map((name) => [name, swarms.summarise(name, signal)]))
  while (pending.size > 0) {
    const summary = await Promise.race(pending.values())
    pending.delete(summary.Context)
    yield Buffer.from(`${JSON.stringify(summary)}\n`)
  }
}

function splitUrl({ url = '/' }: IncomingMessage): Target {
  const [path = '/'] = url.split('?', 1)
  return { ...splitContext(path), query: new URLSearchParams(url.slice(path.length)) }
}

function noSuchRoute(): never {
  throw new SwarmError('NOT_FOUND', 'the dashboard does not support this request')
}

/**
 * If `signal` has aborted, its reason is reported instead of the error that it caused.
 * @throws AssertionError, which must stop the process
 */
function toFailure(error: unknown, signal: AbortSignal, log: Logger): Failure {
  if (error instanceof AssertionError) throw error
  const cause: unknown = signal.aborted ? signal.reason : error
  const status = statusOf(cause)
  if (status === undefined) log.error({ err: cause }, 'dashboard request failed')
  const message = cause instanceof ConnectionError ? cause.message : errorText(cause)
  return { message: redactError(message), status: status ?? 500 }
}

function statusOf(error: unknown): number | undefined {
  if (isSwarmError(error)) return error.code === 'UNAUTHENTICATED' ? 401 : toHttpError(error).status
  // A 401 from the API is about a registry, and must not sign the user out.
  if (error instanceof ApiError) return error.status === 401 ? 403 : error.status
  if (error instanceof CommandError) return 400
  return error instanceof ConnectionError ? 502 : undefined
}
