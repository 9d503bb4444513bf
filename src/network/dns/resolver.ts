/**
 * The node's DNS server for its containers, listening on UDP and TCP at the bridge's address. This
 * is the only name server that containers are given. Source: RFC 1035, RFC 7766.
 */
import { createSocket, type RemoteInfo, type Socket as DatagramSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer, type AddressInfo, type Server, type Socket } from 'node:net'
import { encode, type DecodedPacket, type Packet } from 'dns-packet'
import { sendDatagram } from '../../base/datagram.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { compressNames } from './name-compression.ts'
import { Responder, reply, type ResponderComponents } from './responder.ts'
import { encodeFrame, createFrameReader } from './stream-frames.ts'
import { DATAGRAM_BYTES_MAX, tryDecode } from './upstream.ts'

/** Maximum UDP response size if the client does not advertise one (RFC 1035). */
const DEFAULT_UDP_BYTES = 512

/** Maximum number of concurrent TCP connections, and their idle timeout. */
const STREAMS_MAX = 256
const STREAM_IDLE_TIMEOUT_MS = 10_000

/** Maximum message size over TCP, where the length prefix has 16 bits. */
const STREAM_BYTES_MAX = 65_535

const TRUNCATED = 0x0200

export interface ResolverComponents extends ResponderComponents {
  readonly log: Logger
}

/** Socket file descriptors. The resolver takes ownership and closes them. */
export interface ResolverSockets {
  readonly datagrams: number
  readonly streams: number
}

/** A listening resolver. */
export class Resolver {
  readonly #log: Logger
  readonly #responder: Responder
  readonly #datagrams: DatagramSocket
  readonly #streams: Server
  readonly #connections = new Set<Socket>()
  #closed = false

  private constructor(components: ResolverComponents, datagrams: DatagramSocket, streams: Server) {
    this.#log = components.log
    this.#responder = new Responder(components)
    this.#datagrams = datagrams
    this.#streams = streams
    datagrams.on('message', (bytes, from) => void this.#onDatagram(bytes, from))
    datagrams.on('error', (error) => this.#log.warn({ err: error }, 'resolver socket failed'))
    streams.on('connection', (socket) => this.#onStream(socket))
  }

  /** Starts listening on an address. @throws UNAVAILABLE if the port cannot be bound */
  static async listen(
    components: ResolverComponents,
    options: {
      readonly address: string
      readonly port: number
      /** Sockets that are already bound to the address. */
      readonly sockets?: ResolverSockets | undefined
    },
  ): Promise<Resolver> {
    const { address, port, sockets } = options
    const datagrams = createSocket('udp4')
    const streams = createServer()
    streams.maxConnections = STREAMS_MAX
    try {
      const listening = once(datagrams, 'listening')
      datagrams.bind(sockets === undefined ? { address, port } : { fd: sockets.datagrams })
      await listening
      if (sockets === undefined) streams.listen(datagrams.address().port, address)
      else streams.listen({ fd: sockets.streams })
      await once(streams, 'listening')
    } catch (cause) {
      datagrams.close()
      streams.close()
      throw new SwarmError('UNAVAILABLE', `resolver ${address}:${port}: cannot listen`, { cause })
    }
    return new Resolver(components, datagrams, streams)
  }

  get port(): number {
    return (this.#streams.address() as AddressInfo).port
  }

  /** Stops listening. Pending queries get no response, so their clients send them again. */
  async close(): Promise<void> {
    this.#closed = true
    this.#responder.close()
    for (const socket of this.#connections) socket.destroy()
    const closed = [once(this.#datagrams, 'close'), once(this.#streams, 'close')]
    this.#datagrams.close()
    this.#streams.close()
    await Promise.all(closed)
  }

  async #onDatagram(bytes: Buffer, from: RemoteInfo): Promise<void> {
    const message = await this.#respond(bytes, from.address, maxUdpResponseBytes)
    if (message === undefined || this.#closed) return
    sendDatagram(this.#datagrams, message, from, (error) => {
      if (error !== null)
        this.#log.debug({ err: error, to: from.address }, 'could not send DNS response')
    })
  }

  #onStream(socket: Socket): void {
    this.#connections.add(socket)
    socket.setTimeout(STREAM_IDLE_TIMEOUT_MS, () => socket.destroy())
    socket.on('error', (error) => this.#log.debug({ err: error }, 'resolver stream failed'))
    socket.once('close', () => this.#connections.delete(socket))
    const { remoteAddress = '' } = socket
    socket.on(
      'data',
      createFrameReader((bytes) => void this.#onStreamMessage(socket, bytes, remoteAddress)),
    )
  }

  async #onStreamMessage(socket: Socket, bytes: Buffer, from: string): Promise<void> {
    const message = await this.#respond(bytes, from, () => STREAM_BYTES_MAX)
    if (message === undefined) socket.destroy()
    else if (!socket.destroyed) socket.write(encodeFrame(message))
  }

  /** Never rejects. A query that causes an error is answered with SERVFAIL. */
  async #respond(
    bytes: Buffer,
    from: string,
    maxBytes: (query: DecodedPacket) => number,
  ): Promise<Buffer | undefined> {
    const query = tryDecode(bytes)
    if (query === undefined) return undefined
    try {
      const response = await this.#responder.respond(query, from)
      return response === undefined ? undefined : encodeToFit(response, maxBytes(query))
    } catch (error) {
      this.#log.warn({ from, err: error }, 'could not answer DNS query')
      // Omit the question, since it may be the part that cannot be encoded.
      return encode({ ...reply(query, 'SERVFAIL'), questions: [] })
    }
  }
}

/** Returns the maximum UDP response size that the client accepts (EDNS). */
function maxUdpResponseBytes(query: DecodedPacket): number {
  for (const record of query.additionals ?? []) {
    if (record.type !== 'OPT') continue
    return Math.min(DATAGRAM_BYTES_MAX, Math.max(DEFAULT_UDP_BYTES, record.udpPayloadSize))
  }
  return DEFAULT_UDP_BYTES
}

/** Encodes a response. If it is too large, drops answers until it fits and sets the TC flag. */
function encodeToFit(response: Packet, maxBytes: number): Buffer {
  let message = compressNames(encode(response))
  let answers = response.answers ?? []
  const additionals = response.additionals?.filter(({ type }) => type === 'OPT') ?? []
  while (message.length > maxBytes) {
    answers = answers.slice(0, Math.floor(answers.length / 2))
    const flags = (response.flags ?? 0) | TRUNCATED
    message = compressNames(encode({ ...response, flags, answers, authorities: [], additionals }))
    if (answers.length === 0) break
  }
  return message
}
