/**
 * Transfers a snapshot over a dedicated connection. The sender offers the snapshot, and the
 * receiver replies with the offset to start from, or says that it already has all of it. The sender
 * then streams the content and an end frame, and the receiver reports the result. Each side buffers
 * only a few chunks.
 */
import { RaftError, errorText } from '../base/errors.ts'
import { decodeTransferHeader, encodeTransferHeader } from '../runtime/wire/codec.ts'
import type { SnapshotOffer, SnapshotTransfer } from '../runtime/interfaces.ts'
import type { Connection } from './tcp-connection.ts'
import { FRAME, type FrameKind } from './tcp-frames.ts'

/** Maximum content bytes per frame. Large enough to hold one of the runtime's chunks. */
const CHUNK_BYTES_MAX = 512 * 1024
const OFFSET_BYTES = 8
/** Maximum received bytes waiting for the disk before back-pressure is applied. */
const RECEIVED_BYTES_MAX = 1024 * 1024

/** The sending side of a transfer. `send` resolves once the receiver has stored the snapshot. */
export class OutgoingSnapshot {
  readonly #result = Promise.withResolvers<void>()
  /** The offset that the receiver requested, or `stored` if it needs no content. */
  readonly #startOffset = Promise.withResolvers<number | 'stored'>()

  constructor() {
    this.#result.promise.catch(() => {}) // It may reject before `send` awaits it.
    this.#startOffset.promise.catch(() => {})
  }

  onFrame(kind: FrameKind, body: Uint8Array): void {
    if (kind === FRAME.snapshotOffset) this.#startOffset.resolve(decodeOffset(body))
    else if (kind === FRAME.snapshotStored) {
      this.#startOffset.resolve('stored')
      this.#result.resolve()
    } else this.onClose(Buffer.from(body).toString())
  }

  onClose(cause: string): void {
    const error = new RaftError('UNAVAILABLE', `the snapshot was not stored: ${cause}`)
    this.#startOffset.reject(error)
    this.#result.reject(error)
  }

  async send(connection: Connection, transfer: SnapshotTransfer): Promise<void> {
    connection.send(FRAME.snapshotHeader, encodeTransferHeader(transfer))
    const offset = await this.#startOffset.promise
    if (offset === 'stored') return
    for await (const chunk of transfer.read(offset)) {
      for (let start = 0; start < chunk.length; start += CHUNK_BYTES_MAX) {
        const part = chunk.subarray(start, start + CHUNK_BYTES_MAX)
        await Promise.race([connection.drained(), this.#result.promise])
        connection.send(FRAME.snapshotChunk, part)
      }
    }
    connection.send(FRAME.snapshotEnd, new Uint8Array())
    await this.#result.promise
  }
}

/** The receiving side of a transfer. Streams the snapshot to `store`. */
export class IncomingSnapshot {
  readonly #connection: Connection
  readonly #store: (transfer: SnapshotTransfer) => Promise<void>
  readonly #chunks: Uint8Array[] = []
  #bytes = 0
  #status: 'new' | 'offered' | 'open' | 'ended' | 'failed' = 'new'
  #wake: PromiseWithResolvers<void> | undefined

  constructor(connection: Connection, store: (transfer: SnapshotTransfer) => Promise<void>) {
    this.#connection = connection
    this.#store = store
  }

  /** @throws INVALID_ARGUMENT if the frame is not valid in the current state */
  onFrame(kind: FrameKind, body: Uint8Array): void {
    if (kind === FRAME.snapshotHeader && this.#status === 'new') {
      this.#status = 'offered'
      void this.#run(decodeTransferHeader(new Uint8Array(body)))
    } else if (kind === FRAME.snapshotChunk && this.#status === 'open') {
      this.#chunks.push(new Uint8Array(body))
      this.#bytes += body.length
      if (this.#bytes > RECEIVED_BYTES_MAX) this.#connection.setPaused(true)
    } else if (kind === FRAME.snapshotEnd && this.#status === 'open') this.#status = 'ended'
    else throw new RaftError('INVALID_ARGUMENT', 'snapshot: unexpected frame')
    this.#wake?.resolve()
  }

  onClose(): void {
    if (this.#status !== 'ended') this.#status = 'failed'
    this.#wake?.resolve()
  }

  async #run(offer: SnapshotOffer): Promise<void> {
    try {
      await this.#store({ ...offer, read: (offset) => this.#read(offset) })
      this.#connection.send(FRAME.snapshotStored, new Uint8Array())
    } catch (error) {
      this.#connection.send(FRAME.snapshotFailed, Buffer.from(errorText(error)))
    }
    this.#connection.end()
  }

  async *#read(offset: number): AsyncGenerator<Uint8Array> {
    if (this.#status === 'offered') {
      this.#status = 'open'
      this.#connection.send(FRAME.snapshotOffset, encodeOffset(offset))
    }
    for (;;) {
      const chunk = this.#chunks.shift()
      if (chunk !== undefined) {
        this.#bytes -= chunk.length
        if (this.#bytes <= RECEIVED_BYTES_MAX / 2) this.#connection.setPaused(false)
        yield chunk
      } else if (this.#status === 'open') {
        this.#wake = Promise.withResolvers<void>()
        await this.#wake.promise
      } else break
    }
    if (this.#status === 'ended') return
    throw new RaftError('UNAVAILABLE', 'snapshot: connection lost')
  }
}

function encodeOffset(offset: number): Uint8Array {
  const body = new Uint8Array(OFFSET_BYTES)
  new DataView(body.buffer).setBigUint64(0, BigInt(offset))
  return body
}

/** @throws INVALID_ARGUMENT */
function decodeOffset(body: Uint8Array): number {
  if (body.length !== OFFSET_BYTES) {
    throw new RaftError('INVALID_ARGUMENT', 'snapshot: malformed offset')
  }
  return Number(new DataView(body.buffer, body.byteOffset).getBigUint64(0))
}
