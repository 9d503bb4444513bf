/**
 * Requests and responses on one session's control stream, matched by correlation ID, and the pings
 * that check liveness. A lane ends with its session, and pending requests then fail immediately.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import { cancellationError, timeoutError } from '../../base/deadline.ts'
import { SwarmError } from '../../base/errors.ts'
import {
  decodeControl,
  encodeControl,
  type ControlMessage,
  type Hello,
  type Request,
} from './control-message.ts'
import { FrameChannel } from './frame-channel.ts'
import type { MuxedStream } from '../transport/muxed-stream.ts'
import {
  CONTROL_MESSAGE_BYTES_MAX,
  REQUEST_TIMEOUT_MS,
  type RequestOptions,
} from '../interfaces.ts'
import { fromWireError, toWireError } from './wire-errors.ts'
import { parseBody, type MeshMethod, type Sent } from '../../base/mesh-method.ts'

/** Maximum bytes queued for a slow peer. Further requests are rejected. */
const CONTROL_QUEUE_BYTES_MAX = 8 * 1024 * 1024
/** Maximum number of concurrent requests from one peer. Further ones are rejected. */
const INBOUND_REQUESTS_MAX = 512
/** Maximum number of pending requests to one peer. Further ones are rejected. */
const OUTBOUND_REQUESTS_MAX = 2048

/** Maximum number of unanswered pings tracked. A slow link has several in flight. */
const PINGS_MAX = 64

/** Request handlers by method, shared by all links. */
export type RequestHandlers = ReadonlyMap<
  string,
  (body: unknown, nodeId: string) => Promise<unknown>
>

interface ControlLaneComponents {
  readonly clock: Clock
  readonly stream: MuxedStream
  readonly handlers: RequestHandlers
}

/** The events that a lane reports to its session. */
interface ControlLaneEvents {
  onBytes(): void
  onHello(hello: Hello): void
  onRoundTrip(rttMs: number): void
  onClose(reason: string): void
}

interface PendingRequest {
  readonly settle: (message: ControlMessage | SwarmError) => void
}

/** The control stream of one session. */
export class ControlLane {
  readonly #nodeId: string
  readonly #clock: Clock
  readonly #handlers: RequestHandlers
  readonly #events: ControlLaneEvents
  readonly #channel: FrameChannel
  readonly #stream: MuxedStream
  /** Pending outbound requests, by correlation ID. */
  readonly #pending = new Map<number, PendingRequest>()
  #nextId = 1
  /** Number of handlers that are running. */
  #runningHandlers = 0
  /** Unanswered pings and their send times, oldest first. */
  #pings: readonly { readonly id: number; readonly sentMs: number }[] = []
  #closed = false

  constructor(nodeId: string, components: ControlLaneComponents, events: ControlLaneEvents) {
    this.#nodeId = nodeId
    this.#clock = components.clock
    this.#handlers = components.handlers
    this.#stream = components.stream
    this.#events = events
    const options = {
      frameBytesMax: CONTROL_MESSAGE_BYTES_MAX,
      queueBytesMax: CONTROL_QUEUE_BYTES_MAX,
    }
    this.#channel = new FrameChannel(components.stream, options, {
      onBytes: () => events.onBytes(),
      onFrame: (body) => this.#onMessage(decodeControl(body)),
      onClose: (reason) => this.#onClose(reason),
    })
  }

  /** Number of pending requests in both directions. */
  get inFlight(): number {
    return this.#pending.size + this.#runningHandlers
  }

  /** Number of sends on the control stream so far. */
  get sends(): number {
    return this.#channel.sends
  }

  hello(hello: Hello): void {
    this.#channel.write(encodeControl(hello))
  }

  /** Sends a ping; its echo refreshes liveness and measures the round trip. */
  ping(): void {
    const id = this.#nextId++
    this.#pings = [...this.#pings, { id, sentMs: this.#clock.monotonicMs() }].slice(-PINGS_MAX)
    this.#channel.writeLatest('ping', encodeControl({ type: 'ping', id }))
  }

  /**
   * @throws UNAVAILABLE, TIMED_OUT, ABORTED, RESOURCE_EXHAUSTED, INVALID_ARGUMENT, or the handler's
   * error
   */
  async request<Body, Response>(
    method: MeshMethod<Body, Response>,
    body: NoInfer<Sent<Body>>,
    options: RequestOptions = {},
  ): Promise<Response> {
    const subject = `request ${method.name} to node ${this.#nodeId}`
    const id = this.#nextId++
    const frame = encodeControl({ type: 'request', id, method: method.name, body })
    if (frame.length > CONTROL_MESSAGE_BYTES_MAX) {
      throw new SwarmError('INVALID_ARGUMENT', `${subject}: ${frame.length} bytes is too large`)
    }
    if (this.#closed) throw new SwarmError('UNAVAILABLE', `${subject}: the link is closed`)
    if (options.signal?.aborted === true) throw cancellationError(subject, options.signal)
    if (this.#pending.size >= OUTBOUND_REQUESTS_MAX || !this.#channel.write(frame)) {
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        `${subject}: too many messages are waiting for this node`,
      )
    }
    const message = await this.#awaitResponse(id, subject, options)
    if (message.type === 'failure') throw fromWireError(message.code, message.message)
    const response = message.type === 'answer' ? message.body : undefined
    return parseBody(method.response, response, `${method.name}: the response`)
  }

  #awaitResponse(id: number, subject: string, options: RequestOptions): Promise<ControlMessage> {
    const { promise, resolve, reject } = Promise.withResolvers<ControlMessage>()
    const timeoutMs = options.timeoutMs ?? REQUEST_TIMEOUT_MS
    const onAbort = (): void => settle(cancellationError(subject, options.signal))
    const timer: Timer = this.#clock.after(timeoutMs, () => {
      settle(timeoutError(subject, timeoutMs))
    })
    const settle = (result: ControlMessage | SwarmError): void => {
      timer.cancel()
      options.signal?.removeEventListener('abort', onAbort)
      this.#pending.delete(id)
      if (result instanceof SwarmError) reject(result)
      else resolve(result)
    }
    options.signal?.addEventListener('abort', onAbort, { once: true })
    this.#pending.set(id, { settle })
    return promise
  }

  #onMessage(message: ControlMessage): void {
    switch (message.type) {
      case 'hello':
        this.#events.onHello(message)
        return
      case 'ping':
        this.#channel.writeLatest('pong', encodeControl({ type: 'pong', id: message.id }))
        return
      case 'pong':
        this.#onPong(message.id)
        return
      case 'request':
        this.#onRequest(message)
        return
      case 'answer':
      case 'failure':
        this.#pending.get(message.id)?.settle(message)
        return
      default:
        message satisfies never
    }
  }

  #onPong(id: number): void {
    const ping = this.#pings.find((entry) => entry.id === id)
    if (ping === undefined) return
    this.#events.onRoundTrip(this.#clock.monotonicMs() - ping.sentMs)
    // Earlier pings were replaced while queued, so they will never be answered.
    this.#pings = this.#pings.filter((entry) => entry.id > id)
  }

  #onRequest(request: Request): void {
    if (this.#runningHandlers >= INBOUND_REQUESTS_MAX) {
      const error = new SwarmError(
        'RESOURCE_EXHAUSTED',
        `node: already handling ${this.#runningHandlers} requests`,
      )
      this.#reply({ type: 'failure', id: request.id, ...toWireError(error) })
      return
    }
    // This promise always settles. A failed assertion inside it is deliberately left uncaught.
    void this.#serve(request)
  }

  async #serve(request: Request): Promise<void> {
    this.#runningHandlers += 1
    const reply = await this.#handle(request)
    this.#runningHandlers -= 1
    this.#reply(reply)
  }

  async #handle(request: Request): Promise<ControlMessage> {
    const { id, method } = request
    try {
      const handler = this.#handlers.get(method)
      if (handler === undefined) {
        throw new SwarmError('UNIMPLEMENTED', `no handler for method "${method}" on this node`)
      }
      return { type: 'answer', id, body: await handler(request.body, this.#nodeId) }
    } catch (error) {
      return { type: 'failure', id, ...toWireError(error) }
    }
  }

  #reply(message: ControlMessage): void {
    if (this.#closed) return
    if (this.#channel.write(this.#encodeReply(message))) return
    // The peer sends requests but does not read the responses. Abort, so that the queue stays
    // bounded.
    this.#stream.abort(
      new SwarmError('RESOURCE_EXHAUSTED', 'control stream: the peer is not reading its responses'),
    )
  }

  #encodeReply(message: ControlMessage): Uint8Array {
    const frame = encodeControl(message)
    if (frame.length <= CONTROL_MESSAGE_BYTES_MAX || message.type !== 'answer') return frame
    const error = new SwarmError(
      'RESOURCE_EXHAUSTED',
      `response: ${frame.length} bytes is too large`,
    )
    return encodeControl({ type: 'failure', id: message.id, ...toWireError(error) })
  }

  #onClose(reason: string): void {
    this.#closed = true
    const error = `node ${this.#nodeId}: link lost while waiting for a response (${reason})`
    for (const { settle } of this.#pending.values()) {
      settle(new SwarmError('UNAVAILABLE', error))
    }
    this.#events.onClose(reason)
  }
}
