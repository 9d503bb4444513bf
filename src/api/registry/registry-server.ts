/**
 * Serves this node's images to other container engines as a registry (OCI distribution-spec 1.1),
 * over HTTP on a loopback address. A service that publishes the same port takes precedence, as does
 * a program that bound the port first. The node then runs without the registry, reports the
 * conflict, and keeps retrying.
 */
import type { IncomingMessage } from 'node:http'
import { AssertionError } from '../../base/assert.ts'
import { SwarmError, errorText, isSwarmError, hasErrno } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { withVariableNames } from '../../base/setting-variables.ts'
import type { Change } from '../../store/view.ts'
import { HttpServer } from '../../http/http-server.ts'
import type { RegistryEndpoint } from '../components.ts'
import type { Reply } from '../../http/reply.ts'
import { drainableBody } from '../../http/request.ts'
import { Router, route } from '../../http/router.ts'
import { RegistryAccess } from './access.ts'
import { RegistryPasswords } from './passwords.ts'
import type { RegistryComponents, RegistryHandler } from './interfaces.ts'
import { jsonReply, registryErrorReply } from './replies.ts'
import type { ListenAddress } from '../../http/port-settings.ts'

/** Backoff between attempts to listen. */
const RETRY_BACKOFF = { backoffMinMs: 1_000, backoffMaxMs: 30_000 }

/** A loopback address and a port. */
interface RegistryAddress extends ListenAddress {
  readonly host: string
}

/** Starts the endpoint, even if its address is currently in use. */
export async function startRegistryServer(
  components: RegistryComponents,
  address: RegistryAddress,
): Promise<RegistryServer> {
  const passwords = await RegistryPasswords.open(components, components.dataDirectory)
  const server = new RegistryServer(components, passwords, address)
  await server.start()
  return server
}

/** Implements {@link RegistryEndpoint}. */
export class RegistryServer implements RegistryEndpoint, AsyncDisposable {
  readonly address: string
  readonly #components: RegistryComponents
  readonly #bindAddress: RegistryAddress
  readonly #passwords: RegistryPasswords
  readonly #access: RegistryAccess
  readonly #router = new Lazy(() => loadRouter(this.#components))
  readonly #loop: RetryLoop
  readonly #unsubscribe: () => void
  /** Set only while the registry is listening. */
  #server: HttpServer | undefined
  #problem: string | undefined

  constructor(
    components: RegistryComponents,
    passwords: RegistryPasswords,
    address: RegistryAddress,
  ) {
    this.#components = components
    const { host, port } = address
    this.#bindAddress = address
    this.address = host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
    this.#passwords = passwords
    const callers = components.localCallers
    this.#access = new RegistryAccess({ passwords, callers, address: this.address })
    this.#loop = new RetryLoop(components, RETRY_BACKOFF, {
      isNeeded: () => (this.#server === undefined) === (this.#conflictingService() === undefined),
      attempt: () => this.#reconcile(),
    })
    this.#unsubscribe = components.onCommit((commit) => {
      const isRelevant = commit.type === 'restored' || commit.changes.some(mayAffectPorts)
      if (isRelevant) this.#loop.scheduleWithin(0)
    })
  }

  get problem(): string | undefined {
    return this.#problem
  }

  password(user: string, options: { readonly isNew: boolean }): Promise<string> {
    return this.#passwords.getOrCreate(user, options)
  }

  /** Makes the first attempt to listen. The retry loop makes any further ones. */
  async start(): Promise<void> {
    await this.#reconcile()
    this.#loop.failed()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#unsubscribe()
    this.#loop.stop()
    await this.#loop.settled()
    await this.#server?.close()
  }

  /** Starts listening, or releases the port if a service publishes it. */
  async #reconcile(): Promise<void> {
    const serviceName = this.#conflictingService()
    if (serviceName !== undefined) {
      this.#reportProblem(`service ${serviceName} publishes port ${this.#bindAddress.port}`)
      const server = this.#server
      this.#server = undefined
      await server?.close()
      return
    }
    if (this.#server !== undefined) return
    const server = new HttpServer(this.#components, {
      headers: () => ({ 'Docker-Distribution-Api-Version': 'registry/2.0' }),
      handle: (message, signal) => this.#respond(message, signal),
    })
    try {
      await server.listen(this.#bindAddress)
      this.#server = server
      this.#problem = undefined
      this.#components.log.info({ address: this.address }, 'registry is listening')
    } catch (error) {
      await server.close()
      const isInUse = hasErrno(error, 'EADDRINUSE')
      this.#reportProblem(isInUse ? 'the address is in use by another program' : errorText(error))
    }
  }

  /** Returns the name of the service that publishes the registry's port, if there is one. */
  #conflictingService(): string | undefined {
    const services = this.#components.context()?.store.list('services') ?? []
    const isRegistryPort = (port: {
      readonly protocol: string
      readonly publishedPort: number
    }): boolean => port.protocol === 'tcp' && port.publishedPort === this.#bindAddress.port
    return services.find((service) => service.endpoint?.ports.some(isRegistryPort))?.spec.Name
  }

  #reportProblem(reason: string): void {
    const nextPort = this.#bindAddress.port + 1
    const advice = `choose another address, such as --registry-listen 127.0.0.1:${nextPort}`
    const problem = withVariableNames(
      `${this.address}: ${reason}; ${advice}`,
      this.#bindAddress.variables,
    )
    if (this.#problem === problem) return
    this.#problem = problem
    this.#components.log.warn(
      { reason: problem },
      'registry is not listening, so other engines cannot push or pull',
    )
  }

  async #respond(message: IncomingMessage, signal: AbortSignal): Promise<Reply> {
    const { method = 'GET', url = '/' } = message
    try {
      return await this.#route(message, signal)
    } catch (error) {
      if (error instanceof AssertionError) throw error
      if (!isSwarmError(error) && !signal.aborted) {
        this.#components.log.error({ err: error, url }, 'registry request failed')
      }
      const isUnauthenticated = isSwarmError(error, 'UNAUTHENTICATED')
      return registryErrorReply(
        error,
        `${method} ${url}`,
        isUnauthenticated ? this.#challenge(message) : {},
      )
    }
  }

  async #route(message: IncomingMessage, signal: AbortSignal): Promise<Reply> {
    const { method = 'GET', url = '/', headers } = message
    const [path = '/', query = ''] = url.split('?', 2)
    const match = (await this.#router.get()).match(method, path)
    // A request without a matching route only gets a token or "not found", so infer the required
    // access from its method.
    const access = match?.access ?? (method === 'GET' || method === 'HEAD' ? 'read' : 'change')
    const { token, user } = await this.#access.authorize(
      message,
      access === 'read' ? 'pull' : 'push',
    )
    if (path === '/token') return jsonReply({ token, access_token: token })
    if (headers.authorization === undefined) {
      throw new SwarmError('UNAUTHENTICATED', 'registry: request a token first')
    }
    if (match === undefined) throw new SwarmError('NOT_FOUND', 'page not found')
    return await match.handler({
      method,
      parameters: match.parameters,
      query: new URLSearchParams(query),
      headers,
      body: drainableBody(message),
      signal,
      requester: { user, command: 'registry push' },
      isSelf: () => this.#access.isSelf(message),
    })
  }

  /**
   * Builds the authentication challenge. The token URL uses the host that the client connected to,
   * which may be a tunnel.
   */
  #challenge({ headers }: IncomingMessage): Readonly<Record<string, string>> {
    const host = /^[\w.:[\]-]+$/.exec(headers.host ?? '')?.[0] ?? this.address
    return { 'WWW-Authenticate': `Bearer realm="http://${host}/token",service="skein"` }
  }
}

async function loadRouter(components: RegistryComponents): Promise<Router<RegistryHandler>> {
  const { blobRoutes } = await import('./blobs.ts')
  const { manifestRoutes } = await import('./manifests.ts')
  return new Router([
    route('GET', '/v2', 'read', () => jsonReply({})),
    ...blobRoutes(components),
    ...manifestRoutes(components),
  ])
}

function mayAffectPorts({ table, before, after }: Change): boolean {
  if (table !== 'services') return false
  return [before, after].some((service) => (service?.endpoint?.ports.length ?? 0) > 0)
}
