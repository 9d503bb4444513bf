/**
 * A lockstep exchange of join messages over a stream: each side sends one message and waits for one
 * reply. An unexpected or oversized message ends the exchange.
 */
import { errorText, SwarmError } from '../../base/errors.ts'
import { rejectOnAbort } from '../../base/deadline.ts'
import { encodeFrame, FrameReader } from '../streams/frames.ts'
import { decodeJoin, encodeJoin, type JoinMessage } from './join-message.ts'
import { type MuxedStream, type StreamBytes, writable } from '../transport/muxed-stream.ts'

/** Maximum number of messages that may arrive before `receive` is called. */
const BUFFERED_MESSAGES_MAX = 1

/** A stream of join messages. */
export class JoinExchange {
  readonly #stream: MuxedStream
  readonly #reader: FrameReader
  readonly #buffered: JoinMessage[] = []
  #pendingReceive: PromiseWithResolvers<JoinMessage> | undefined
  #closeError: SwarmError | undefined

  constructor(stream: MuxedStream, limitBytes: number) {
    this.#stream = stream
    this.#reader = new FrameReader(limitBytes)
    stream.addEventListener('message', (event) => this.#onMessage(event.data))
    stream.addEventListener('remoteCloseWrite', () =>
      this.#end('the other side ended the exchange'),
    )
    stream.addEventListener('close', (event) => {
      this.#end(event.error === undefined ? 'the connection was closed' : errorText(event.error))
    })
    if (stream.status !== 'open') this.#end('the connection was closed')
  }

  /** @throws UNAVAILABLE when the exchange has ended */
  async send(message: JoinMessage): Promise<void> {
    try {
      this.#stream.send(encodeFrame(encodeJoin(message)))
    } catch (error) {
      throw (
        this.#closeError ?? new SwarmError('UNAVAILABLE', 'join: stream closed', { cause: error })
      )
    }
    await writable(this.#stream)
  }

  /**
   * Receives the next message.
   * @throws UNAVAILABLE, UNAUTHENTICATED if it is malformed, or the signal's reason
   */
  receive(signal: AbortSignal): Promise<JoinMessage> {
    const buffered = this.#buffered.shift()
    if (buffered !== undefined) return Promise.resolve(buffered)
    if (this.#closeError !== undefined) return Promise.reject(this.#closeError)
    this.#pendingReceive = Promise.withResolvers()
    return rejectOnAbort(signal, this.#pendingReceive.promise)
  }

  /** Closes the exchange gracefully, so that everything sent is delivered. */
  async close(signal: AbortSignal): Promise<void> {
    await this.#stream.close({ signal })
  }

  abort(error: Error): void {
    this.#stream.abort(error)
  }

  #onMessage(data: StreamBytes): void {
    try {
      for (const frame of this.#reader.push(data.subarray())) this.#deliver(decodeJoin(frame))
    } catch (error) {
      this.#fail(
        error instanceof SwarmError
          ? error
          : new SwarmError('INTERNAL', 'join: stream failed', { cause: error }),
      )
    }
  }

  #deliver(message: JoinMessage): void {
    if (this.#pendingReceive !== undefined) {
      this.#pendingReceive.resolve(message)
      this.#pendingReceive = undefined
    } else if (this.#buffered.length < BUFFERED_MESSAGES_MAX) {
      this.#buffered.push(message)
    } else {
      throw new SwarmError('RESOURCE_EXHAUSTED', 'join: received a message out of turn')
    }
  }

  #end(reason: string): void {
    this.#fail(new SwarmError('UNAVAILABLE', `join: ${reason}`))
  }

  #fail(error: SwarmError): void {
    this.#closeError ??= error
    this.#pendingReceive?.reject(error)
    this.#pendingReceive = undefined
    if (error.code !== 'UNAVAILABLE') this.#stream.abort(error)
  }
}
