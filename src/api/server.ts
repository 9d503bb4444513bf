/**
 * The API server: Docker's Engine API over HTTP/1.1 on a unix socket. This file turns requests into
 * handler calls; the answers come from `handlers/`.
 *
 * Invariants: a socket path is taken over only when nobody answers on it; every reply has Docker's
 * headers; the socket's file is left to the keeper, if there is one.
 */
import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { AssertionError } from '../base/assert.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { newIdentifier } from '../base/identifiers.ts'
import { ORIGIN_CHARACTERS_MAX } from '../store/audit/audit-event.ts'
import { assertAccess } from './access/callers.ts'
import type { Caller } from './access/callers.ts'
import type { NodeContainers } from './containers/container-ports.ts'
import type { RemoteRequest } from './containers/remote-containers.ts'
import { containerRoutes } from './containers/container-routes.ts'
import { HttpServer } from './http/http-server.ts'
import type { ApiComponents } from './ports.ts'
import { replyFor } from './access/reader-view.ts'
import { errorReply } from './http/reply.ts'
import type { Reply } from './http/reply.ts'
import { bodyOf } from './http/request.ts'
import type { ApiRequest } from './http/request.ts'
import { Router } from './http/router.ts'
import type { Match, Route } from './http/router.ts'
import { allRoutes, containerUseRoutes } from './routes.ts'
import { errorAnswer } from './http/status.ts'
import { openSocket } from './http/socket.ts'
import type { SocketKeeper } from './http/socket.ts'
import { auditContainerRequest } from './access/audit-event.ts'
import { API_VERSION_MAX, readsJsonErrors, splitVersion } from './http/version.ts'

/**
 * Header by which a client names its intent, so that its own retry of a write takes effect once.
 */
const REQUEST_ID_HEADER = 'skein-request-id'

const REQUEST_ID = /^[0-9a-z]{25}$/

/** Header by which `skein` names its command; other clients are noted by the route they ask. */
const COMMAND_HEADER = 'skein-command'

const COMMAND = /^[a-z][a-z -]{1,40}$/

/** A running API server. */
interface ApiServer {
  readonly socketPath: string
  /** Ends streams, waits briefly for running requests, frees the socket. Idempotent. */
  close(): Promise<void>
  [Symbol.asyncDispose](): Promise<void>
}

/**
 * Starts the API on `socketPath`.
 * @throws FAILED_PRECONDITION when another process answers on that socket or the path is no socket
 */
export async function createApiServer(
  components: ApiComponents,
  options: { readonly socketPath: string; readonly keeper?: SocketKeeper | undefined },
): Promise<ApiServer> {
  const server = new DockerApiServer(components, allRoutes(components), options.socketPath)
  await server.listen(options.keeper)
  return server
}

/** The containers of this node alone, for managers on connections that the mesh gives. */
export class ContainerApiServer implements AsyncDisposable {
  readonly #callers = new WeakMap<Duplex, Caller>()
  readonly #server: DockerApiServer

  constructor(components: ApiComponents) {
    const identify = (connection: Duplex): Caller =>
      this.#callers.get(connection) ?? { user: '', access: 'none' }
    const { farContainers: _others, ...own } = components
    const parts = { ...own, callers: { identify } }
    const routes = [...containerRoutes(parts), ...containerUseRoutes(parts)]
    this.#server = new DockerApiServer(parts, routes, '')
  }

  /** `caller` is who asked the manager. */
  accept(connection: Duplex, caller: Caller): void {
    this.#callers.set(connection, caller)
    this.#server.accept(connection)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#server.close()
  }
}

class DockerApiServer implements ApiServer {
  readonly socketPath: string
  readonly #components: ApiComponents
  readonly #router: Router
  readonly #server: HttpServer

  constructor(components: ApiComponents, routes: readonly Route[], socketPath: string) {
    this.#components = components
    this.socketPath = socketPath
    this.#router = new Router(routes)
    this.#server = new HttpServer(components, {
      headers: () => this.#headers(),
      answer: (message, signal) => this.#answer(message, signal),
    })
  }

  async listen(keeper: SocketKeeper | undefined): Promise<void> {
    await openSocket(this.#server.listener, this.socketPath, keeper)
    this.#components.log.info({ socket: this.socketPath }, 'api is listening')
  }

  accept(connection: Duplex): void {
    this.#server.listener.emit('connection', connection)
  }

  close(): Promise<void> {
    return this.#server.close()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  async #answer(message: IncomingMessage, signal: AbortSignal): Promise<Reply> {
    try {
      return await this.#route(message, signal)
    } catch (error) {
      if (error instanceof AssertionError) throw error
      if (!isSwarmError(error) && !signal.aborted) {
        this.#components.log.error({ err: error, url: message.url }, 'api request failed')
      }
      if (readsJsonErrors(message.url ?? '')) return errorReply(error)
      const { status, message: text } = errorAnswer(error)
      return { type: 'text', status, text: `${text}\n` }
    }
  }

  async #route(message: IncomingMessage, signal: AbortSignal): Promise<Reply> {
    const [rawPath = '/', query = ''] = (message.url ?? '/').split('?', 2)
    const { path, version: apiVersion } = splitVersion(rawPath)
    const method = message.method ?? 'GET'
    const caller = this.#components.callers?.identify(message.socket)
    const match = this.#router.match(method, path)
    const search = new URLSearchParams(query)
    if (caller !== undefined) authorize(caller, match, search)
    if (match === undefined) throw new SwarmError('NOT_FOUND', 'page not found')
    const place = this.#placeOf(path, match.parameters)
    const requester = { user: caller?.user ?? '', command: commandOf(message, path) }
    auditContainerRequest(this.#components, {
      method,
      path,
      reference: place.parameters['name'],
      requester,
    })
    const elsewhere = this.#maybeAskOther(place, {
      method,
      path: `/v${apiVersion}${place.path}?${query}`,
      headers: message.headers,
      body: message,
      caller: caller ?? { user: '', access: 'change' },
      signal,
    })
    if (elsewhere !== undefined) return elsewhere
    const request: ApiRequest = {
      method,
      path,
      apiVersion,
      parameters: place.parameters,
      query: search,
      body: bodyOf(message),
      signal,
      requestId: this.#requestId(message),
      registryAuth: String(message.headers['x-registry-auth'] ?? ''),
      asker: requester,
    }
    return replyFor(caller, await match.handler(request))
  }

  /** Where what a path is about is, if on another node, and the whole id of a task's container. */
  #placeOf(path: string, parameters: Match['parameters']): Place {
    const { farContainers: others, containers } = this.#components
    const here = { path, parameters, nodeId: undefined }
    const { name, id } = parameters
    if (others === undefined) return here
    if (id !== undefined && path.startsWith('/exec/')) {
      return { ...here, nodeId: others.nodeOfExec(id) }
    }
    if (name === undefined || !path.startsWith('/containers/')) return here
    if (isKnown(containers, name)) return here
    const found = others.find(name)
    if (found === undefined) return here
    const isHere = found.nodeId === this.#components.context()?.nodeId
    return {
      path: path.replace(/^\/containers\/[^/]+/, `/containers/${found.id}`),
      parameters: { ...parameters, name: found.id },
      nodeId: isHere ? undefined : found.nodeId,
    }
  }

  #maybeAskOther({ nodeId }: Place, request: RemoteRequest): Promise<Reply> | undefined {
    return nodeId === undefined
      ? undefined
      : this.#components.farContainers?.forward(nodeId, request)
  }

  #requestId(message: IncomingMessage): string {
    const given = message.headers[REQUEST_ID_HEADER]
    if (typeof given === 'string' && REQUEST_ID.test(given)) return given
    return newIdentifier(this.#components.random)
  }

  #headers(): Readonly<Record<string, string>> {
    const { engineVersion } = this.#components.describe()
    return {
      'Api-Version': API_VERSION_MAX,
      'Docker-Experimental': 'false',
      Ostype: 'linux',
      Server: `Skein/${engineVersion} (linux)`,
    }
  }
}

/** Of what a request is about. */
interface Place {
  readonly path: string
  readonly parameters: Match['parameters']
  /** Undefined: this one. */
  readonly nodeId: string | undefined
}

/** Readers may learn that a path does not exist. @throws PERMISSION_DENIED */
function authorize(caller: Caller, match: Match | undefined, query: URLSearchParams): void {
  assertAccess(caller, match?.access ?? 'look')
  if (caller.access === 'look') match?.assertReaderQuery?.(query)
}

function isKnown(containers: NodeContainers, reference: string): boolean {
  try {
    containers.find(reference)
    return true
  } catch (error) {
    if (isSwarmError(error, 'NOT_FOUND')) return false
    throw error
  }
}

function commandOf({ method = '', headers }: IncomingMessage, path: string): string {
  const named = headers[COMMAND_HEADER]
  if (typeof named === 'string' && COMMAND.test(named)) return named
  return `${method} ${path}`.slice(0, ORIGIN_CHARACTERS_MAX)
}
