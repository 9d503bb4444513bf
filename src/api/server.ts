/**
 * The API server, which serves Docker's Engine API over HTTP/1.1 on a Unix socket. This file
 * dispatches requests to the handlers listed in `routes.ts`.
 *
 * Invariants: a socket path is taken over only if nothing is listening on it; every reply has
 * Docker's headers; if there is a keeper, the keeper owns the socket file.
 */
import type { IncomingMessage } from 'node:http'
import { duplexPair, type Duplex } from 'node:stream'
import { AssertionError } from '../base/assert.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { newIdentifier } from '../base/identifiers.ts'
import { maybeFind } from '../containers/container-wait.ts'
import { ORIGIN_CHARACTERS_MAX } from '../store/audit/audit-event.ts'
import { ACCESS_HEADER, assertAccess, readOnly, type Caller } from '../http/callers.ts'
import type { RemoteContainers, RemoteRequest } from '../containers/remote-containers.ts'
import { HttpServer } from '../http/http-server.ts'
import type { ApiComponents } from './components.ts'
import { redactRelayedReply, redactReply } from './access/reader-view.ts'
import { admitKeyRequest } from './deploy-keys/gates.ts'
import { errorReply, type Reply } from '../http/reply.ts'
import { drainableBody, type ApiRequest } from '../http/request.ts'
import type { Match } from '../http/router.ts'
import { swarmEvent } from './system/swarm-events.ts'
import { toHttpError } from '../http/status.ts'
import { openSocket, type SocketKeeper } from '../http/socket.ts'
import { findRequestedNode, relayToNode } from './nodes/node-requests.ts'
import { auditContainerRequest, auditVolumeRequest } from './access/audit-event.ts'
import { API_VERSION_MAX, expectsJsonErrors, splitVersion } from '../http/version.ts'
import { RouteTable, apiRoutes, relayedRoutes, type ApiRouteGroup } from './routes.ts'

/** Header with a client-chosen request ID, which makes a retried write take effect only once. */
const REQUEST_ID_HEADER = 'skein-request-id'

const REQUEST_ID = /^[0-9a-z]{25}$/

/**
 * Header in which `skein` sends its command name for the audit log. For other clients, the
 * request's method and path are recorded instead.
 */
const COMMAND_HEADER = 'skein-command'

const COMMAND = /^[a-z][a-z -]{1,40}$/

/** A running API server. */
interface ApiServer {
  readonly socketPath: string
  /** Connects to the API from inside the daemon, on behalf of `caller`. */
  connect(caller: Caller): Duplex
  /** Ends streams, waits briefly for requests in flight and releases the socket. Idempotent. */
  close(): Promise<void>
  [Symbol.asyncDispose](): Promise<void>
}

/**
 * Starts the API on `socketPath`, and starts logging the swarm's events for `GET /events`.
 * @throws FAILED_PRECONDITION if another process is listening there or the path is not a socket
 */
export async function createApiServer(
  components: ApiComponents,
  options: { readonly socketPath: string; readonly keeper?: SocketKeeper | undefined },
): Promise<ApiServer> {
  components.onCommit((commit) => {
    if (commit.type === 'restored') return
    for (const event of commit.changes.map(swarmEvent)) if (event) components.events.emit(event)
  })
  const server = new DockerApiServer(components, apiRoutes(components), options.socketPath)
  await server.listen(options.keeper)
  return server
}

/** Serves only this node's containers and volumes, to managers that connect through the mesh. */
export class ContainerApiServer implements AsyncDisposable {
  readonly #server: DockerApiServer

  constructor(components: ApiComponents) {
    const { remoteContainers: _remote, ...localComponents } = components
    this.#server = new DockerApiServer(localComponents, relayedRoutes(components), '')
  }

  /**
   * Serves a connection from a manager. `caller` is the user who sent the request to that manager.
   */
  accept(connection: Duplex, caller: Caller): void {
    this.#server.accept(connection, caller)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#server.close()
  }
}

class DockerApiServer implements ApiServer {
  readonly socketPath: string
  readonly #components: ApiComponents
  readonly #routes: RouteTable
  readonly #server: HttpServer
  /** Kept here because describing the node lists its network devices, one for each container. */
  readonly #serverName: string
  /** The callers on connections that did not arrive through the socket. */
  readonly #callers = new WeakMap<Duplex, Caller>()

  constructor(components: ApiComponents, routes: readonly ApiRouteGroup[], socketPath: string) {
    this.#components = components
    this.socketPath = socketPath
    this.#serverName = `Skein/${components.describe().engineVersion} (linux)`
    this.#routes = new RouteTable(
      { ...components, connect: (caller) => this.connect(caller) },
      routes,
    )
    this.#server = new HttpServer(components, {
      headers: () => this.#headers(),
      handle: (message, signal) => this.#respond(message, signal),
    })
  }

  async listen(keeper: SocketKeeper | undefined): Promise<void> {
    await openSocket(this.#server.listener, this.socketPath, keeper)
    this.#components.log.info({ socket: this.socketPath }, 'api is listening')
  }

  accept(connection: Duplex, caller: Caller): void {
    this.#callers.set(connection, caller)
    this.#server.listener.emit('connection', connection)
  }

  connect(caller: Caller): Duplex {
    const [near, far] = duplexPair()
    near.once('close', () => far.destroy())
    far.once('close', () => near.destroy())
    this.accept(far, caller)
    return near
  }

  close(): Promise<void> {
    return this.#server.close()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  async #respond(message: IncomingMessage, signal: AbortSignal): Promise<Reply> {
    try {
      return await this.#route(message, signal)
    } catch (error) {
      if (error instanceof AssertionError) throw error
      if (!isSwarmError(error) && !signal.aborted) {
        this.#components.log.error({ err: error, url: message.url }, 'api request failed')
      }
      if (expectsJsonErrors(message.url ?? '')) return errorReply(error)
      const { status, message: text } = toHttpError(error)
      return { type: 'text', status, text: `${text}\n` }
    }
  }

  async #route(message: IncomingMessage, signal: AbortSignal): Promise<Reply> {
    const [rawPath = '/', query = ''] = (message.url ?? '/').split('?', 2)
    const { path, version: apiVersion } = splitVersion(rawPath)
    const method = message.method ?? 'GET'
    const caller = this.#identify(message)
    const match = await this.#routes.match(method, path)
    const search = new URLSearchParams(query)
    assertNotRestricted(message, match)
    if (caller !== undefined && caller.keyId === undefined) authorize(caller, match, search)
    if (match === undefined) throw new SwarmError('NOT_FOUND', 'page not found')
    const request: ApiRequest = {
      method,
      path,
      apiVersion,
      parameters: match.parameters,
      query: search,
      headers: message.headers,
      body: drainableBody(message),
      signal,
      registryConfig: String(message.headers['x-registry-config'] ?? ''),
      requestId: this.#requestId(message),
      userAgent: message.headers['user-agent'] ?? '',
      isSkeinClient: message.headers[COMMAND_HEADER] !== undefined,
      registryAuth: String(message.headers['x-registry-auth'] ?? ''),
      requester: { user: caller?.user ?? '', command: commandName(message, path) },
      caller,
    }
    return await (caller?.keyId === undefined
      ? this.#dispatch(message, match, request)
      : this.#dispatchForKey(message, match, { ...request, caller }))
  }

  /** A request that the key's limits admit is handled like one with full access. */
  async #dispatchForKey(
    message: IncomingMessage,
    match: Match,
    { caller, ...rest }: ApiRequest & { readonly caller: Caller },
  ): Promise<Reply> {
    const isStep = caller.access === 'change'
    const access = message.headers[ACCESS_HEADER] === 'read' ? 'read' : 'change'
    const request: ApiRequest = { ...rest, caller: { ...caller, access } }
    const admitted = await admitKeyRequest(this.#components, match, request, { isStep })
    return admitted.view(await this.#dispatch(message, match, admitted.request))
  }

  /** Handles a request that has been authorised, here or on the node that has its container. */
  async #dispatch(message: IncomingMessage, match: Match, request: ApiRequest): Promise<Reply> {
    const { method, path, apiVersion, requester, caller, signal } = request
    const [, query = ''] = (message.url ?? '').split('?', 2)
    const target = this.#resolveTarget(path, match.parameters)
    const { parameters } = target
    const reference = parameters['name']
    auditContainerRequest(this.#components, { method, path, reference, requester })
    const remoteRequest: RemoteRequest = {
      method,
      path: `/v${apiVersion}${target.path}?${query}`,
      headers: message.headers,
      body: message,
      caller: { user: requester.user, access: caller?.access ?? 'change' },
      signal,
    }
    const relayed = this.#maybeRelay(target, remoteRequest)
    if (relayed !== undefined) return redactRelayedReply(caller, path, await relayed)
    const reply = await this.#handle(match, { ...request, parameters }, remoteRequest)
    return redactReply(caller, reply)
  }

  /** Runs the handler, on the node that the route's `{node}` parameter names if it has one. */
  async #handle(match: Match, request: ApiRequest, remoteRequest: RemoteRequest): Promise<Reply> {
    const components = this.#components
    const reference = match.parameters['node']
    // The server for relayed requests has no `remoteContainers`, and is the requested node.
    if (reference === undefined || components.remoteContainers === undefined) {
      return await match.handler(request)
    }
    const node = findRequestedNode(components, reference)
    const reply = await (node.id === components.context()?.nodeId
      ? match.handler(request)
      : relayToNode(components, node, remoteRequest))
    const hasFailed = 'status' in reply && reply.status >= 400
    if (match.access === 'change' && !hasFailed) auditVolumeRequest(components, node.id, request)
    return reply
  }

  #identify({ socket, headers }: IncomingMessage): Caller | undefined {
    const caller = this.#callers.get(socket) ?? this.#components.callers?.identify(socket)
    return headers[ACCESS_HEADER] === 'read' ? readOnly(caller) : caller
  }

  /**
   * Finds the node that hosts the container or exec session in `path`, and expands a reference to a
   * task's container to its full ID.
   */
  #resolveTarget(path: string, parameters: Match['parameters']): RequestTarget {
    const { remoteContainers: remote, containers } = this.#components
    const local = { path, parameters, nodeId: undefined }
    const { name, id } = parameters
    if (remote === undefined) return local
    if (id !== undefined && path.startsWith('/exec/')) {
      return { ...local, nodeId: remote.nodeOfExec(id) }
    }
    if (name === undefined || !path.startsWith('/containers/')) return local
    const found = findTaskContainer({ remote, containers }, name, path)
    if (found === undefined) return local
    const isLocal = found.nodeId === this.#components.context()?.nodeId
    return {
      path: path.replace(/^\/containers\/[^/]+/, `/containers/${found.id}`),
      parameters: { ...parameters, name: found.id },
      nodeId: isLocal ? undefined : found.nodeId,
    }
  }

  #maybeRelay({ nodeId }: RequestTarget, request: RemoteRequest): Promise<Reply> | undefined {
    return nodeId === undefined
      ? undefined
      : this.#components.remoteContainers?.forward(nodeId, request)
  }

  #requestId(message: IncomingMessage): string {
    const header = message.headers[REQUEST_ID_HEADER]
    if (typeof header === 'string' && REQUEST_ID.test(header)) return header
    return newIdentifier(this.#components.random)
  }

  #headers(): Readonly<Record<string, string>> {
    return {
      'Api-Version': API_VERSION_MAX,
      'Docker-Experimental': 'false',
      Ostype: 'linux',
      Server: this.#serverName,
    }
  }
}

/** Where a request must be handled. */
interface RequestTarget {
  readonly path: string
  readonly parameters: Match['parameters']
  /** Undefined if this node handles the request. */
  readonly nodeId: string | undefined
}

/**
 * Refuses a request that has given up the access that it needs. Joining a group, which is the usual
 * advice, would not help its caller.
 * @throws PERMISSION_DENIED
 */
function assertNotRestricted({ headers }: IncomingMessage, match: Match | undefined): void {
  if (match?.access !== 'change' || headers[ACCESS_HEADER] !== 'read') return
  throw new SwarmError('PERMISSION_DENIED', 'this request is read-only, but needs full access')
}

/**
 * Checks that the caller may use the route. An unknown path requires only read access, so read-only
 * users get a 404 for it.
 * @throws PERMISSION_DENIED
 */
function authorize(caller: Caller, match: Match | undefined, query: URLSearchParams): void {
  assertAccess(caller, match?.access ?? 'read')
  if (caller.access === 'read') match?.assertReaderQuery?.(query)
}

/** Returns undefined if a local container wins. As in Docker, names beat ID prefixes. */
function findTaskContainer(
  { remote, containers }: { remote: RemoteContainers; containers: ApiComponents['containers'] },
  reference: string,
  path: string,
): ReturnType<RemoteContainers['find']> {
  const name = reference.replace(/^\//, '')
  const own = maybeFind(containers, reference)
  if (own?.id === name || own?.name === name) return undefined
  const found = findRemote(remote, reference, path)
  return own !== undefined && found?.id.startsWith(name) ? undefined : found
}

/**
 * The name of a service with several containers is an error. It must be a 404 when a container is
 * inspected, because only then does `docker inspect NAME` go on to look for a service.
 */
function findRemote(
  remote: RemoteContainers,
  name: string,
  path: string,
): ReturnType<RemoteContainers['find']> {
  try {
    return remote.find(name)
  } catch (error) {
    if (!path.endsWith('/json') || !isSwarmError(error, 'INVALID_ARGUMENT')) throw error
    throw new SwarmError('NOT_FOUND', error.message)
  }
}

function commandName({ method = '', headers }: IncomingMessage, path: string): string {
  const header = headers[COMMAND_HEADER]
  if (typeof header === 'string' && COMMAND.test(header)) return header
  return `${method} ${path}`.slice(0, ORIGIN_CHARACTERS_MAX)
}
