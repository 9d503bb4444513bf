/**
 * A `Duplex` over a dedicated libp2p stream. Data, end of stream and errors are sent as explicit
 * frames, so that a lost connection is never mistaken for a normal end. libp2p closes the stream in
 * the same way in both cases.
 *
 * Memory is bounded by credit: the writer never sends more than `STREAM_CREDIT_BYTES` beyond what
 * the reader has consumed, and the reader resets the stream if the writer exceeds that. libp2p's
 * own `pause()` is not used because Yamux ignores a `pause()` made during `resume()` and then
 * resets the stream.
 */
import { encode } from 'msgpackr'
import { errorText, isSwarmError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { asFields, decodeMessagePack, stringField } from './control-message.ts'
import {
  decodeAcknowledgement,
  DUPLEX_FRAME_BYTES_MAX,
  encodeAcknowledgement,
  encodeDuplexFrame,
  FRAME_KIND,
} from './duplex-frame.ts'
import { type DuplexComponents, DuplexWriter, STREAM_CREDIT_BYTES } from './duplex-writer.ts'
import { FrameReader } from './frames.ts'
import type { MuxedStream, StreamBytes } from '../transport/muxed-stream.ts'
import type { Duplex } from '../interfaces.ts'
import { fromWireError, toWireError } from './wire-errors.ts'

/** Maximum size of a header. */
const STREAM_HEADER_BYTES_MAX = DUPLEX_FRAME_BYTES_MAX - 1
/** The reader acknowledges after consuming this much, even if nothing new has arrived. */
const ACK_THRESHOLD_BYTES = STREAM_CREDIT_BYTES / 4

const NO_BODY = new Uint8Array(0)

/** The contents of a stream's first frame. */
export interface StreamHeader {
  readonly method: string
  readonly header: unknown
}

/** A duplex stream to a member. */
export class DuplexStream implements Duplex {
  readonly nodeId: string
  readonly #stream: MuxedStream
  readonly #writer: DuplexWriter
  readonly #onBytes: () => void
  readonly #reader = new FrameReader(DUPLEX_FRAME_BYTES_MAX)
  readonly #handshake = Promise.withResolvers<StreamHeader | 'accepted'>()
  readonly #closed = Promise.withResolvers<Error | undefined>()
  /** Data not yet consumed. `#inboxBytes` is its total size. */
  #inbox: Uint8Array[] = []
  #inboxBytes = 0
  /** Byte counts that have not been acknowledged yet. */
  #receivedBytes = 0
  #consumedBytes = 0
  /** How reading ended. Set only once. */
  #outcome: 'ended' | SwarmError | undefined
  /** Whether incoming data is dropped because there is no longer a reader. */
  #discarding = false
  #wake: (() => void) | undefined

  constructor(
    nodeId: string,
    stream: MuxedStream,
    /** `onBytes` is called whenever anything arrives, which shows that the peer is alive. */
    components: DuplexComponents & { readonly onBytes: () => void },
  ) {
    this.nodeId = nodeId
    this.#stream = stream
    this.#writer = new DuplexWriter(stream, components)
    this.#onBytes = components.onBytes
    this.#handshake.promise.catch(() => {})
    stream.addEventListener('message', (event) => this.#onMessage(event.data))
    stream.addEventListener('close', (event) => {
      this.#onLost(lostError(nodeId, event.error === undefined ? 'closed' : errorText(event.error)))
    })
    if (stream.status !== 'open') queueMicrotask(() => this.#onLost(lostError(nodeId, 'closed')))
  }

  closed(): Promise<Error | undefined> {
    return this.#closed.promise
  }

  /**
   * Sends the header from the initiating side. Resolves once the peer has found a handler.
   * @throws the peer's error
   */
  async sendHeader(streamHeader: StreamHeader): Promise<void> {
    const body = encode(streamHeader)
    if (body.length > STREAM_HEADER_BYTES_MAX) {
      throw invalidArgument(`stream ${streamHeader.method}: header is too large`)
    }
    this.#writer.send(encodeDuplexFrame(FRAME_KIND.header, body))
    await this.#handshake.promise
  }

  /**
   * Receives the header on the accepting side.
   * @throws UNAVAILABLE, INVALID_ARGUMENT
   */
  async receiveHeader(): Promise<StreamHeader> {
    const streamHeader = await this.#handshake.promise
    if (streamHeader === 'accepted') throw invalidArgument('stream: missing header')
    return streamHeader
  }

  /** Confirms to the initiator that a handler has taken the stream. */
  accept(): void {
    this.#writer.send(encodeDuplexFrame(FRAME_KIND.accepted, NO_BODY))
  }

  get source(): AsyncIterable<Uint8Array> {
    return { [Symbol.asyncIterator]: () => this.#read() }
  }

  write(chunk: Uint8Array): Promise<void> {
    return this.#writer.write(chunk)
  }

  async end(): Promise<void> {
    if (this.#writer.ended) return
    await this.#writer.finish(FRAME_KIND.end, NO_BODY)
    this.#maybeFinish()
  }

  abort(reason: Error): void {
    this.#onLost(isSwarmError(reason) ? reason : lostError(this.nodeId, errorText(reason)))
    this.#stream.abort(reason)
  }

  /**
   * Ends the stream with an error, which the remote reader receives after the data sent so far. If
   * the error cannot be sent, the stream is reset instead. Rejects only if `error` is a failed
   * assertion.
   */
  async fail(error: unknown): Promise<void> {
    const wire = toWireError(error)
    if (this.#writer.ended) {
      this.abort(fromWireError(wire.code, wire.message))
      return
    }
    try {
      this.discard()
      await this.#writer.finish(FRAME_KIND.failure, encode(wire))
    } catch (sendError) {
      if (!isSwarmError(sendError)) throw sendError
      this.abort(sendError)
    }
  }

  /** Drops all further incoming data, so that the remote writer is not blocked. */
  discard(): void {
    this.#discarding = true
    this.#consumedBytes += this.#inboxBytes
    this.#inbox = []
    this.#inboxBytes = 0
    this.#acknowledge()
  }

  async *#read(): AsyncGenerator<Uint8Array> {
    for (;;) {
      const chunk = this.#inbox.shift()
      if (chunk !== undefined) {
        this.#inboxBytes -= chunk.length
        this.#consumedBytes += chunk.length
        if (this.#consumedBytes >= ACK_THRESHOLD_BYTES) this.#acknowledge()
        yield chunk
      } else if (this.#outcome === 'ended') {
        return
      } else if (this.#outcome !== undefined) {
        throw this.#outcome
      } else {
        await new Promise<void>((resolve) => (this.#wake = resolve))
      }
    }
  }

  #onMessage(data: StreamBytes): void {
    this.#onBytes()
    try {
      for (const frame of this.#reader.push(data.subarray())) this.#onFrame(frame)
      this.#acknowledgeReceived()
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.abort(error)
    }
  }

  #onFrame(frame: Uint8Array): void {
    const body = frame.subarray(1)
    switch (frame[0] ?? -1) {
      case FRAME_KIND.data:
        this.#onData(body)
        return
      case FRAME_KIND.acknowledgement:
        this.#writer.onAcknowledgement(decodeAcknowledgement(body))
        return
      case FRAME_KIND.end:
        this.#acknowledge()
        this.#onOutcome('ended')
        this.#maybeFinish()
        return
      case FRAME_KIND.failure: {
        const fields = asFields(decodeMessagePack(body, 'stream failure'))
        this.abort(fromWireError(stringField(fields, 'code'), stringField(fields, 'message')))
        return
      }
      case FRAME_KIND.header: {
        const fields = asFields(decodeMessagePack(Uint8Array.from(body), 'stream header'))
        this.#handshake.resolve({ method: stringField(fields, 'method'), header: fields['header'] })
        return
      }
      case FRAME_KIND.accepted:
        this.#handshake.resolve('accepted')
        return
      default:
        throw invalidArgument(`stream frame: unknown kind ${frame[0]}`)
    }
  }

  #onData(body: Uint8Array): void {
    if (this.#outcome !== undefined) return
    this.#receivedBytes += body.length
    if (this.#discarding) {
      this.#consumedBytes += body.length
      return
    }
    this.#inbox.push(body)
    this.#inboxBytes += body.length
    if (this.#inboxBytes > STREAM_CREDIT_BYTES) {
      throw new SwarmError('RESOURCE_EXHAUSTED', 'stream: the writer exceeded its credit')
    }
    this.#wakeReader()
  }

  #acknowledgeReceived(): void {
    if (this.#receivedBytes > 0) this.#acknowledge()
  }

  /**
   * Acknowledges the bytes received and consumed so far, unless the peer has ended its side or the
   * stream is gone.
   */
  #acknowledge(): void {
    if (this.#outcome !== undefined || this.#stream.writeStatus !== 'writable') return
    const counts = { receivedBytes: this.#receivedBytes, consumedBytes: this.#consumedBytes }
    if (counts.receivedBytes + counts.consumedBytes === 0) return
    this.#receivedBytes = 0
    this.#consumedBytes = 0
    this.#writer.send(encodeAcknowledgement(counts))
  }

  #onLost(error: SwarmError): void {
    this.#writer.destroy(error)
    this.#handshake.reject(error)
    this.#closed.resolve(this.#isFinished ? undefined : error)
    this.#onOutcome(error)
  }

  get #isFinished(): boolean {
    return this.#outcome === 'ended' && this.#writer.ended
  }

  #onOutcome(outcome: 'ended' | SwarmError): void {
    this.#outcome ??= outcome
    this.#wakeReader()
  }

  #wakeReader(): void {
    this.#wake?.()
    this.#wake = undefined
  }

  /** Closes the underlying stream once both directions have ended. */
  #maybeFinish(): void {
    if (!this.#isFinished) return
    this.#stream.close().catch((error: unknown) => {
      this.#stream.abort(lostError(this.nodeId, errorText(error)))
    })
  }
}

function lostError(nodeId: string, reason: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `stream to node ${nodeId}: lost (${reason})`)
}
