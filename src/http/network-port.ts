/**
 * Opens an optional TCP port, such as that of `--metrics-addr`. If its address is in use or not
 * assigned yet, or a credential file is unusable, the node runs without the port, reports why, and
 * keeps retrying: an optional port must not keep an unattended node from starting.
 */
import type { Socket } from 'node:net'
import { errorText, isSwarmError, systemErrorCode } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { RetryLoop } from '../base/retry-loop.ts'
import { withVariableNames } from '../base/setting-variables.ts'
import type { HttpServer } from './http-server.ts'
import type { ListenAddress, PortStatus } from './port-settings.ts'
import type { BaseComponents } from '../base/components.ts'

const RETRY_BACKOFF = { backoffMinMs: 1_000, backoffMaxMs: 30_000 }

const LISTEN_ERRORS: Readonly<Record<string, string>> = {
  EADDRINUSE: 'the address is in use by another program',
  EADDRNOTAVAIL: 'this machine does not have that address',
  EACCES: 'only root can use that port',
}

interface PortOptions {
  /** The prefix of the port's flags. */
  readonly name: 'metrics' | 'ui'
  readonly scheme: 'http' | 'https'
  readonly address: ListenAddress
  /** Reads the credentials and creates the server. It is called for each attempt. */
  readonly createServer: () => Promise<HttpServer>
  /** Called after each attempt. The list is empty if the port is listening. */
  readonly onAttempt: (problems: readonly string[]) => void
}

export function portUrl(scheme: string, host: string, port: number): string {
  return `${scheme}://${host.includes(':') ? `[${host}]` : host}:${port}`
}

export class NetworkPort implements PortStatus, AsyncDisposable {
  readonly url: string
  readonly #log: Logger
  readonly #options: PortOptions
  readonly #loop: RetryLoop
  /** Includes connections in the TLS handshake, which the HTTP server cannot close. */
  readonly #sockets = new Set<Socket>()
  #server: HttpServer | undefined
  #problem: string | undefined

  private constructor(components: BaseComponents, options: PortOptions) {
    this.url = portUrl(options.scheme, options.address.host ?? '::', options.address.port)
    this.#log = components.log
    this.#options = options
    this.#loop = new RetryLoop(components, RETRY_BACKOFF, {
      isNeeded: () => this.#server === undefined,
      attempt: () => this.#attempt(),
    })
  }

  /** Resolves after the first attempt to listen. The retry loop makes any further ones. */
  static async open(components: BaseComponents, options: PortOptions): Promise<NetworkPort> {
    const port = new NetworkPort(components, options)
    await port.#attempt()
    port.#loop.failed()
    return port
  }

  get problem(): string | undefined {
    return this.#problem
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#loop.stop()
    await this.#loop.settled()
    const closed = this.#server?.close()
    for (const socket of this.#sockets) socket.destroy()
    await closed
  }

  async #attempt(): Promise<void> {
    const { name, address, createServer, onAttempt } = this.#options
    try {
      const server = await createServer()
      await this.#listen(server)
      this.#server = server
      this.#problem = undefined
      this.#log.info({ url: this.url }, `${name} port is listening`)
    } catch (error) {
      const reason = withVariableNames(this.#explain(error), address.variables)
      if (reason !== this.#problem) this.#log.warn({ reason }, `${name} port is not listening`)
      this.#problem = reason
    }
    onAttempt(this.#problem === undefined ? [] : [`the ${name} port is closed: ${this.#problem}`])
  }

  #listen(server: HttpServer): Promise<void> {
    const { listener } = server
    listener.on('connection', (socket: Socket) => {
      this.#sockets.add(socket)
      socket.once('close', () => this.#sockets.delete(socket))
    })
    listener.on('error', (error) => {
      // `listen` reports the errors that occur before the port is open.
      if (listener.listening) this.#log.warn({ err: error }, 'could not accept a connection')
    })
    return server.listen(this.#options.address)
  }

  #explain(error: unknown): string {
    if (isSwarmError(error)) return errorText(error)
    const reason = LISTEN_ERRORS[systemErrorCode(error) ?? ''] ?? errorText(error)
    return `${this.url}: ${reason}; choose another address with --${this.#options.name}-addr`
  }
}
