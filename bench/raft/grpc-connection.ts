/**
 * A minimal client for unary gRPC calls over HTTP/2, with only what etcd needs. It writes frames by
 * hand and does not decode response headers, because a client that uses as much CPU time as the
 * server would distort the results: `node:http2` takes about 60 µs per call, whereas this client
 * takes about 6 µs. A response without a message counts as a failure (RFC 9113; gRPC over HTTP2,
 * "Trailers-Only").
 */
import { connect, type Socket } from 'node:net'

const PREFACE = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'
const FRAME_HEADER_BYTES = 9
const DATA = 0
const HEADERS = 1
const RST_STREAM = 3
const SETTINGS = 4
const PING = 6
const GOAWAY = 7
const WINDOW_UPDATE = 8
const END_STREAM = 1
const ACK = 1
const END_HEADERS = 4
const INITIAL_WINDOW_BYTES = 65_535
/** Our receive windows have the maximum size, so they never limit throughput. */
const WINDOW_BYTES_MAX = 0x7fff_ffff
const INITIAL_WINDOW_SETTING = 4
const MESSAGE_PREFIX_BYTES = 5
/** First index of HPACK's dynamic table. */
const DYNAMIC_TABLE_START = 62

interface Call {
  readonly done: (message: Buffer | undefined) => void
  message: Buffer | undefined
}

function frame(type: number, flags: number, stream: number, body: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafe(FRAME_HEADER_BYTES + body.length)
  bytes.writeUIntBE(body.length, 0, 3)
  bytes[3] = type
  bytes[4] = flags
  bytes.writeUInt32BE(stream, 5)
  bytes.set(body, FRAME_HEADER_BYTES)
  return bytes
}

/** HPACK encoder for request headers. After its first use, a header is sent as an index. */
class HeaderEncoder {
  readonly #inserted: string[] = []
  readonly #authority: string

  constructor(authority: string) {
    this.#authority = authority
  }

  encode(path: string): Buffer {
    const methodAndScheme = Buffer.from([0x83, 0x86])
    return Buffer.concat([
      methodAndScheme,
      this.#field(4, path),
      this.#field(1, this.#authority),
      this.#field(31, 'application/grpc'),
      this.#field(0, 'trailers', 'te'),
    ])
  }

  /**
   * Encodes a header, named either by `nameIndex` in the static table or, if that is 0, by `name`.
   */
  #field(nameIndex: number, value: string, name = ''): Buffer {
    const key = `${nameIndex} ${value}`
    const position = this.#inserted.indexOf(key)
    if (position !== -1) {
      return Buffer.from([0x80 | (DYNAMIC_TABLE_START + this.#inserted.length - 1 - position)])
    }
    this.#inserted.push(key)
    const encodeString = (part: string): Buffer => Buffer.from([part.length, ...Buffer.from(part)])
    const nameText = nameIndex === 0 ? encodeString(name) : Buffer.alloc(0)
    return Buffer.concat([Buffer.from([0x40 | nameIndex]), nameText, encodeString(value)])
  }
}

/** One HTTP/2 connection. */
export class GrpcConnection {
  readonly #socket: Socket
  readonly #headers: HeaderEncoder
  readonly #calls = new Map<number, Call>()
  #nextStream = 1
  #queue: Buffer[] = []
  #unparsed: Buffer = Buffer.alloc(0)
  /** Remaining size of the server's connection-level flow control window. */
  #windowBytes = INITIAL_WINDOW_BYTES
  /** Messages waiting for the window to open. */
  readonly #blocked: { readonly stream: number; readonly body: Buffer }[] = []
  /** Bytes received since our last WINDOW_UPDATE. */
  #received = 0
  #closed = false

  constructor(port: number) {
    this.#headers = new HeaderEncoder(`127.0.0.1:${port}`)
    this.#socket = connect({ host: '127.0.0.1', port, noDelay: true })
    this.#socket.on('error', () => this.#onClose())
    this.#socket.on('close', () => this.#onClose())
    this.#socket.on('data', (chunk: Buffer) => this.#onData(chunk))
    const settings = Buffer.alloc(6)
    settings.writeUInt16BE(INITIAL_WINDOW_SETTING)
    settings.writeUInt32BE(WINDOW_BYTES_MAX, 2)
    this.#socket.write(Buffer.concat([Buffer.from(PREFACE), frame(SETTINGS, 0, 0, settings)]))
    this.#sendWindowUpdate(WINDOW_BYTES_MAX - INITIAL_WINDOW_BYTES)
  }

  /** Calls `done` with the response message, or with undefined if the call failed. */
  call(path: string, message: Uint8Array, done: (message: Buffer | undefined) => void): void {
    if (this.#closed) {
      setImmediate(done, undefined)
      return
    }
    const stream = this.#nextStream
    this.#nextStream += 2
    this.#calls.set(stream, { done, message: undefined })
    const body = Buffer.allocUnsafe(MESSAGE_PREFIX_BYTES + message.length)
    body[0] = 0
    body.writeUInt32BE(message.length, 1)
    body.set(message, MESSAGE_PREFIX_BYTES)
    this.#write(frame(HEADERS, END_HEADERS, stream, this.#headers.encode(path)))
    this.#blocked.push({ stream, body })
    this.#sendBlocked()
  }

  close(): void {
    this.#socket.destroy()
  }

  #sendBlocked(): void {
    for (;;) {
      const [next] = this.#blocked
      if (next === undefined || next.body.length > this.#windowBytes) return
      this.#blocked.shift()
      this.#windowBytes -= next.body.length
      this.#write(frame(DATA, END_STREAM, next.stream, next.body))
    }
  }

  /** Batches all writes from one turn of the event loop. */
  #write(bytes: Buffer): void {
    if (this.#queue.length === 0) {
      setImmediate(() => {
        const queue = this.#queue
        this.#queue = []
        if (!this.#closed) this.#socket.write(Buffer.concat(queue))
      })
    }
    this.#queue.push(bytes)
  }

  #onData(chunk: Buffer): void {
    const bytes = this.#unparsed.length === 0 ? chunk : Buffer.concat([this.#unparsed, chunk])
    let offset = 0
    while (bytes.length - offset >= FRAME_HEADER_BYTES) {
      const end = offset + FRAME_HEADER_BYTES + bytes.readUIntBE(offset, 3)
      if (end > bytes.length) break
      const body = bytes.subarray(offset + FRAME_HEADER_BYTES, end)
      const flags = bytes[offset + 4] ?? 0
      this.#onFrame(bytes[offset + 3] ?? 0, flags, bytes.readUInt32BE(offset + 5), body)
      offset = end
    }
    this.#unparsed = bytes.subarray(offset)
  }

  #onFrame(type: number, flags: number, stream: number, body: Buffer): void {
    if (type === DATA) {
      const call = this.#calls.get(stream)
      if (call !== undefined) call.message = concat(call.message, body)
      this.#received += body.length
      if (this.#received > 0x100_0000) this.#sendWindowUpdate(this.#received)
    } else if (type === PING && (flags & ACK) === 0) this.#write(frame(PING, ACK, 0, body))
    else if (type === SETTINGS && (flags & ACK) === 0) {
      this.#write(frame(SETTINGS, ACK, 0, new Uint8Array()))
    } else if (type === WINDOW_UPDATE && stream === 0) {
      this.#windowBytes += body.readUInt32BE(0)
      this.#sendBlocked()
    } else if (type === GOAWAY) this.close()
    const endsStream = (type === DATA || type === HEADERS) && (flags & END_STREAM) !== 0
    if (endsStream || type === RST_STREAM) this.#end(stream)
  }

  #end(stream: number): void {
    const call = this.#calls.get(stream)
    this.#calls.delete(stream)
    call?.done(call.message?.subarray(MESSAGE_PREFIX_BYTES))
  }

  #sendWindowUpdate(bytes: number): void {
    const body = Buffer.alloc(4)
    body.writeUInt32BE(bytes)
    this.#write(frame(WINDOW_UPDATE, 0, 0, body))
    this.#received = 0
  }

  #onClose(): void {
    if (this.#closed) return
    this.#closed = true
    for (const { done } of this.#calls.values()) done(undefined)
    this.#calls.clear()
  }
}

function concat(before: Buffer | undefined, next: Buffer): Buffer {
  return before === undefined ? next : Buffer.concat([before, next])
}
