/**
 * One client of a published TCP port. The socket is accepted in a paused state, assigned a backend,
 * and relayed until both sides are closed. If no backend can serve the client, its connection is
 * reset, as it would be by a closed port.
 *
 * Each dial or connection registers as a user of its backend (`BackendSet`), so dropping the
 * backend always aborts it. This code avoids promises and signals, because allocations dominate the
 * cost of a short connection.
 *
 *    dialling --> relaying --> closed
 *        |                       ^
 *        +---> refused ----------+
 */
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { errorText } from '../../base/errors.ts'
import type { VirtualServer } from '../interfaces.ts'
import type { BackendSet, BackendEntry, BackendUser } from './backend-set.ts'
import { isBackendFailure, dialBackend, type Dial } from './dial.ts'
import type { FrontendContext } from './frontend.ts'
import { proxyHeader } from './proxy-protocol.ts'
import { Relay, resetSocket } from './relay.ts'

interface TcpConnectionOptions {
  /** See {@link VirtualServer}. */
  readonly proxyProtocol: VirtualServer['proxyProtocol']
  /** Called once both sides are closed. */
  readonly onClosed: () => void
}

const NONE: ReadonlySet<string> = new Set()

/** A client connection and, once a dial succeeds, its backend. */
export class TcpConnection implements BackendUser {
  readonly #client: Socket
  readonly #backends: BackendSet
  readonly #context: FrontendContext
  readonly #options: TcpConnectionOptions
  /** Keys of backends that could not be reached. */
  #tried = NONE
  #dial: Dial | undefined
  #relay: Relay | undefined
  /** Set once it is clear that no backend will serve this client. */
  #isRefused = false
  #isClientClosed = false
  /** The reason why the backend was dropped, if that happened during the dial. */
  #dropReason: Error | undefined

  constructor(
    client: Socket,
    backends: BackendSet,
    context: FrontendContext,
    options: TcpConnectionOptions,
  ) {
    this.#client = client
    this.#backends = backends
    this.#context = context
    this.#options = options
    // An error closes the socket, so the `close` listener handles it.
    client.on('error', ignore)
    client.once('close', () => {
      this.#isClientClosed = true
      if (this.#isRefused) options.onClosed()
    })
  }

  /** Picks and dials a backend. The owner calls this once. */
  serve(): void {
    const { limits } = this.#context
    const shouldGiveUp = this.#tried.size >= limits.dialTriesMax || this.#client.destroyed
    const entry = shouldGiveUp ? undefined : this.#backends.pick(this.#tried, this.#client)
    if (entry === undefined) this.#refuse()
    else this.#connect(entry)
  }

  /** Called when the backend is dropped. */
  abort(reason: Error): void {
    this.#dropReason = reason
    this.#dial?.cancel(reason)
    this.#relay?.drop(reason)
  }

  /** Resets the client's connection. */
  reset(): void {
    resetSocket(this.#client)
  }

  #connect(entry: BackendEntry): void {
    const { clock, limits } = this.#context
    this.#dropReason = undefined
    entry.users.add(this)
    const dialLimits = { clock, timeoutMs: limits.dialTimeoutMs }
    this.#dial = dialBackend(entry.backend, this.#context, dialLimits, {
      onConnect: (backend) => this.#onConnected(entry, backend),
      onFailure: (error) => this.#onDialFailed(entry, error),
    })
  }

  #onConnected(entry: BackendEntry, backend: Duplex): void {
    this.#dial = undefined
    // The backend was dropped just as the connection was established.
    if (this.#dropReason !== undefined) {
      backend.on('error', ignore).destroy()
      this.#tryAnother(entry)
      return
    }
    if (this.#options.proxyProtocol !== undefined) backend.write(proxyHeader(this.#client))
    const { clock, limits } = this.#context
    this.#relay = new Relay(this.#client, backend, { clock, flushMs: limits.flushMs }, () => {
      entry.users.delete(this)
      this.#options.onClosed()
    })
  }

  #onDialFailed(entry: BackendEntry, error: unknown): void {
    this.#dial = undefined
    if (this.#dropReason === undefined && isBackendFailure(error))
      this.#backends.startCooldown(entry)
    const { log } = this.#context
    log.debug({ task: entry.backend.taskId, reason: errorText(error) }, 'could not reach backend')
    this.#tryAnother(entry)
  }

  #tryAnother(entry: BackendEntry): void {
    entry.users.delete(this)
    this.#tried = new Set([...this.#tried, entry.key])
    this.serve()
  }

  #refuse(): void {
    this.#isRefused = true
    if (this.#isClientClosed) this.#options.onClosed()
    else if (!this.#client.destroyed) resetSocket(this.#client)
  }
}

function ignore(): void {}
