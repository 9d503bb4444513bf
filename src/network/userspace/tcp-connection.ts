/**
 * One client of a published TCP port. The socket is accepted paused, gets a backend, and is relayed
 * until both sides are closed. If no backend can serve it, it is reset, just as a closed port would
 * do.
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
import type { VirtualServer } from '../ports.ts'
import type { BackendSet, BackendEntry, BackendUser } from './backend-set.ts'
import { isBackendFailure, dialBackend } from './dial.ts'
import type { Dial } from './dial.ts'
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

/** A client connection and, once one is reached, its backend. */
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
  /** Set to the reason if the backend was dropped during the dial. */
  #dropped: Error | undefined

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
    // An error closes the socket, so it is handled in `close`.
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
    const slot = shouldGiveUp ? undefined : this.#backends.pick(this.#tried, this.#client)
    if (slot === undefined) this.#refuse()
    else this.#connect(slot)
  }

  /** Called when the backend is dropped. */
  abort(reason: Error): void {
    this.#dropped = reason
    this.#dial?.cancel(reason)
    this.#relay?.drop(reason)
  }

  /** Resets the client's connection. */
  reset(): void {
    resetSocket(this.#client)
  }

  #connect(slot: BackendEntry): void {
    const { clock, limits } = this.#context
    this.#dropped = undefined
    slot.users.add(this)
    const bounds = { clock, timeoutMs: limits.dialTimeoutMs }
    this.#dial = dialBackend(slot.backend, this.#context, bounds, {
      onConnect: (backend) => this.#onConnected(slot, backend),
      onFailure: (error) => this.#onDialFailed(slot, error),
    })
  }

  #onConnected(slot: BackendEntry, backend: Duplex): void {
    this.#dial = undefined
    // The backend was dropped just as the connection was established.
    if (this.#dropped !== undefined) {
      backend.on('error', ignore).destroy()
      this.#tryAnother(slot)
      return
    }
    if (this.#options.proxyProtocol !== undefined) backend.write(proxyHeader(this.#client))
    const { clock, limits } = this.#context
    this.#relay = new Relay(this.#client, backend, { clock, flushMs: limits.flushMs }, () => {
      slot.users.delete(this)
      this.#options.onClosed()
    })
  }

  #onDialFailed(slot: BackendEntry, error: unknown): void {
    this.#dial = undefined
    if (this.#dropped === undefined && isBackendFailure(error)) this.#backends.startCooldown(slot)
    const { log } = this.#context
    log.debug({ task: slot.backend.taskId, reason: errorText(error) }, 'could not reach backend')
    this.#tryAnother(slot)
  }

  #tryAnother(slot: BackendEntry): void {
    slot.users.delete(this)
    this.#tried = new Set([...this.#tried, slot.key])
    this.serve()
  }

  #refuse(): void {
    this.#isRefused = true
    if (this.#isClientClosed) this.#options.onClosed()
    else if (!this.#client.destroyed) resetSocket(this.#client)
  }
}

function ignore(): void {}
