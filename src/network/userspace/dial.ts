/**
 * Opens a connection to a backend, using TCP for a local task and the mesh for a remote one. It
 * also classifies failures by whether the backend is to blame.
 */
import { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Clock, Timer } from '../../base/clock.ts'
import { deadline, timeoutError } from '../../base/deadline.ts'
import type { Backend, RemoteConnection, RemoteDialer } from '../interfaces.ts'
import { abortReason } from './abort-reason.ts'
import { DirectSocket } from './direct-socket.ts'
import { KEEP_ALIVE_DELAY_MS } from './limits.ts'
import { toDuplex } from './remote-stream.ts'

/** The timeout and abort signal of a dial. */
interface DialLimits {
  readonly clock: Clock
  readonly timeoutMs: number
  readonly signal: AbortSignal
}

const SOCKET_OPTIONS = {
  allowHalfOpen: true,
  noDelay: true,
  keepAlive: true,
  keepAliveInitialDelay: KEEP_ALIVE_DELAY_MS,
}

/** A dial's callbacks. Exactly one is called, once, and never synchronously. */
interface DialEvents<T> {
  onConnect(connection: T): void
  /** @param error TIMED_OUT, ABORTED, the cancellation reason or the socket's error */
  onFailure(error: unknown): void
}

/** A dial in progress. */
export interface Dial {
  /** Cancels the dial, which then calls `onFailure`. Does nothing if it has already finished. */
  cancel(reason: Error): void
}

/** A TCP address. */
export interface SocketAddress {
  readonly address: string
  readonly port: number
}

/** Errors caused by a lack of resources on this node rather than by the backend. */
const LOCAL_RESOURCE_ERRORS: ReadonlySet<unknown> = new Set([
  'EMFILE',
  'ENFILE',
  'ENOBUFS',
  'ENOMEM',
  'EADDRNOTAVAIL',
])

/** Resources that all of a node's dials share. */
export interface DialResources {
  readonly dialer: RemoteDialer
  /** The shared read buffer; see {@link DirectSocket}. */
  readonly readBuffer: Uint8Array
}

/**
 * Connects to `backend`. If `onConnect` receives a {@link DirectSocket}, it must set the socket's
 * sink.
 */
export function dialBackend(
  backend: Backend,
  { dialer, readBuffer }: DialResources,
  limits: Omit<DialLimits, 'signal'>,
  events: DialEvents<Duplex>,
): Dial {
  if (backend.local) {
    return new LocalDial(new DirectSocket(readBuffer, SOCKET_OPTIONS), backend, limits, events)
  }
  const cancelled = new AbortController()
  const dial = async (signal: AbortSignal): Promise<Duplex> =>
    toDuplex(await dialer.dial(backend, { signal }))
  void withDialTimeout({ ...limits, signal: cancelled.signal }, dial).then(
    (stream) => events.onConnect(stream),
    (error: unknown) => events.onFailure(error),
  )
  return { cancel: (reason) => cancelled.abort(reason) }
}

/**
 * Opens a datagram stream to a task on another node.
 *
 * @throws TIMED_OUT, ABORTED, or the dialer's error
 */
export function dialDatagrams(
  backend: Backend,
  dialer: RemoteDialer,
  limits: DialLimits,
): Promise<RemoteConnection> {
  return withDialTimeout(limits, (signal) => dialer.dial(backend, { signal, protocol: 'udp' }))
}

/**
 * Opens a TCP connection that supports half-close.
 * @throws TIMED_OUT, the signal's reason or the socket's error
 */
export function dialLocal(address: SocketAddress, limits: DialLimits): Promise<Socket> {
  const { signal } = limits
  return new Promise((resolve, reject) => {
    const onAbort = (): void => dial.cancel(abortReason(signal))
    const dial = new LocalDial(new Socket(SOCKET_OPTIONS), address, limits, {
      onConnect(socket) {
        signal.removeEventListener('abort', onAbort)
        resolve(socket)
      },
      onFailure(error) {
        signal.removeEventListener('abort', onAbort)
        reject(error)
      },
    })
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
  })
}

/** Whether a failed dial is the backend's fault. */
export function isBackendFailure(error: unknown): boolean {
  return !(error instanceof Error && 'code' in error && LOCAL_RESOURCE_ERRORS.has(error.code))
}

/**
 * A TCP dial in progress. It avoids the cost of promises and signals, because every client
 * connection needs a dial.
 */
class LocalDial implements Dial {
  readonly #socket: Socket
  readonly #timer: Timer
  readonly #events: DialEvents<Socket>
  #isFinished = false

  constructor(
    socket: Socket,
    { address, port }: SocketAddress,
    { clock, timeoutMs }: Omit<DialLimits, 'signal'>,
    events: DialEvents<Socket>,
  ) {
    this.#events = events
    this.#timer = clock.after(timeoutMs, () => this.cancel(timeoutError('dial', timeoutMs)))
    this.#socket = socket
    socket.connect({ host: address, port })
    socket.once('connect', () => {
      if (this.#markFinished()) this.#events.onConnect(socket)
    })
    // This listener stays attached after `connect`. From then on, the relay learns of an error
    // through the `close` event.
    socket.on('error', (error) => {
      if (this.#markFinished()) this.#events.onFailure(error)
    })
  }

  cancel(reason: Error): void {
    if (!this.#isFinished) this.#socket.destroy(reason)
  }

  /** Marks the dial as finished and returns whether it was still in progress. */
  #markFinished(): boolean {
    if (this.#isFinished) return false
    this.#isFinished = true
    this.#timer.cancel()
    return true
  }
}

async function withDialTimeout<T>(
  { clock, timeoutMs, signal }: DialLimits,
  dial: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  using limit = deadline(clock, timeoutMs, 'dial', signal)
  return await dial(limit.signal)
}
