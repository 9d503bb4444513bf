/**
 * This node as a registry for other engines (OCI distribution-spec 1.1), by HTTP on a loopback
 * address. A service that publishes the same port has it; so has another program that was first:
 * the node works without, says so, and tries again.
 */
import type { IncomingMessage } from 'node:http'
import { AssertionError } from '../../base/assert.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { systemCode } from '../../base/storage-error.ts'
import { HttpServer } from '../http/http-server.ts'
import type { RegistryEndpoint } from '../ports.ts'
import type { Reply } from '../http/reply.ts'
import { bodyOf } from '../http/request.ts'
import { Router, route } from '../http/router.ts'
import { RegistryAccess } from './access.ts'
import { blobRoutes } from './blobs.ts'
import { manifestRoutes } from './manifests.ts'
import { RegistryPasswords } from './passwords.ts'
import type { RegistryComponents, RegistryHandler } from './ports.ts'
import { document, registryRefusal } from './replies.ts'

/** Pauses between attempts to listen. */
const TIMERS = { backoffMinMs: 1_000, backoffMaxMs: 30_000 }

/** A loopback address and a port. */
interface RegistryAddress {
  readonly host: string
  readonly port: number
}

/** Starts the endpoint, also when its address is taken for now. @throws STORAGE_CORRUPT */
export async function startRegistryServer(
  components: RegistryComponents,
  address: RegistryAddress,
): Promise<RegistryServer> {
  const { random, dataDirectory } = components
  const passwords = await RegistryPasswords.open(random, dataDirectory)
  const server = new RegistryServer(components, passwords, address)
  await server.start()
  return server
}

/** Implements {@link RegistryEndpoint}. */
export class RegistryServer implements RegistryEndpoint, AsyncDisposable {
  readonly address: string
  readonly #components: RegistryComponents
  readonly #place: RegistryAddress
  readonly #passwords: RegistryPasswords
  readonly #access: RegistryAccess
  readonly #router: Router<RegistryHandler>
  readonly #loop: RetryLoop
  readonly #undo: () => void
  /** While it listens. */
  #server: HttpServer | undefined
  #fault: string | undefined

  constructor(
    components: RegistryComponents,
    passwords: RegistryPasswords,
    { host, port }: RegistryAddress,
  ) {
    this.#components = components
    this.#place = { host, port }
    this.address = host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
    this.#passwords = passwords
    const callers = components.localCallers
    this.#access = new RegistryAccess({ passwords, callers, address: this.address })
    this.#router = new Router([
      route('GET', '/v2', 'look', () => document({})),
      ...blobRoutes(components),
      ...manifestRoutes(components),
    ])
    this.#loop = new RetryLoop(components, TIMERS, {
      isNeeded: () => (this.#server === undefined) === (this.#publisher() === undefined),
      attempt: () => this.#follow(),
    })
    this.#undo = components.onCommit((commit) => {
      const concerns = commit.type === 'restored' || commit.changes.some(isOfService)
      if (concerns) this.#loop.scheduleWithin(0)
    })
  }

  get fault(): string | undefined {
    return this.#fault
  }

  password(user: string, options: { readonly isNew: boolean }): Promise<string> {
    return this.#passwords.of(user, options)
  }

  /** The first attempt; others follow by themselves. */
  async start(): Promise<void> {
    await this.#follow()
    this.#loop.failed()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#undo()
    this.#loop.stop()
    await this.#loop.settled()
    await this.#server?.close()
  }

  /** Listens, or makes way for a service. */
  async #follow(): Promise<void> {
    const publisher = this.#publisher()
    if (publisher !== undefined) {
      this.#say(`service ${publisher} publishes port ${this.#place.port}`)
      const server = this.#server
      this.#server = undefined
      await server?.close()
      return
    }
    if (this.#server !== undefined) return
    const server = new HttpServer(this.#components, {
      headers: () => ({ 'Docker-Distribution-Api-Version': 'registry/2.0' }),
      handle: (message, signal) => this.#answer(message, signal),
    })
    try {
      await listen(server, this.#place)
      this.#server = server
      this.#fault = undefined
      this.#components.log.info({ address: this.address }, 'registry is listening')
    } catch (error) {
      await server.close()
      const isTaken = systemCode(error) === 'EADDRINUSE'
      this.#say(isTaken ? 'another program listens there' : errorText(error))
    }
  }

  /** The service that has the port, if one has. */
  #publisher(): string | undefined {
    const services = this.#components.context()?.store.list('services') ?? []
    const isOurs = (port: { readonly protocol: string; readonly publishedPort: number }): boolean =>
      port.protocol === 'tcp' && port.publishedPort === this.#place.port
    return services.find((service) => service.endpoint?.ports.some(isOurs))?.spec.Name
  }

  #say(reason: string): void {
    const other = this.#place.port + 1
    const advice = `choose another address: skein daemon --registry-listen 127.0.0.1:${other}`
    const fault = `${this.address}: ${reason}; ${advice}`
    if (this.#fault === fault) return
    this.#fault = fault
    this.#components.log.warn({ reason: fault }, 'other engines cannot push and pull here')
  }

  async #answer(message: IncomingMessage, signal: AbortSignal): Promise<Reply> {
    const { method = 'GET', url = '/' } = message
    try {
      return await this.#route(message, signal)
    } catch (error) {
      if (error instanceof AssertionError) throw error
      if (!isSwarmError(error) && !signal.aborted) {
        this.#components.log.error({ err: error, url }, 'registry request failed')
      }
      const isStranger = isSwarmError(error, 'UNAUTHENTICATED')
      return registryRefusal(error, `${method} ${url}`, isStranger ? this.#challenge(message) : {})
    }
  }

  async #route(message: IncomingMessage, signal: AbortSignal): Promise<Reply> {
    const { method = 'GET', url = '/', headers } = message
    const [path = '/', query = ''] = url.split('?', 2)
    const match = this.#router.match(method, path)
    // Without a route the answer is a token or "not found".
    const access = match?.access ?? (method === 'GET' || method === 'HEAD' ? 'look' : 'change')
    const { token, user } = await this.#access.admit(message, access === 'look' ? 'pull' : 'push')
    if (path === '/token') return document({ token, access_token: token })
    if (headers.authorization === undefined) {
      throw new SwarmError('UNAUTHENTICATED', 'registry: ask for a token first')
    }
    if (match === undefined) throw new SwarmError('NOT_FOUND', 'page not found')
    return await match.handler({
      method,
      parameters: match.parameters,
      query: new URLSearchParams(query),
      headers,
      body: bodyOf(message),
      signal,
      asker: { user, command: 'registry push' },
      isSelf: () => this.#access.isSelf(message),
    })
  }

  /** Where to get a token: at the address by which the client came, which may be a tunnel's. */
  #challenge({ headers }: IncomingMessage): Readonly<Record<string, string>> {
    const host = /^[\w.:[\]-]+$/.exec(headers.host ?? '')?.[0] ?? this.address
    return { 'WWW-Authenticate': `Bearer realm="http://${host}/token",service="skein"` }
  }
}

function isOfService({ table }: { readonly table: string }): boolean {
  return table === 'services'
}

function listen({ listener }: HttpServer, { host, port }: RegistryAddress): Promise<void> {
  return new Promise((done, reject) => {
    listener.once('error', reject)
    listener.listen({ host, port }, () => {
      listener.off('error', reject)
      done()
    })
  })
}
