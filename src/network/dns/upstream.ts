/**
 * Queries the host's name servers. Each query uses its own source port and ID, and the response
 * must match the port, the ID and the question. Servers are tried in order until one answers. A
 * query is retried over TCP if the response is truncated, and without EDNS if the server does not
 * support EDNS. Source: RFC 1035, RFC 5452 §9, RFC 6891 §7, RFC 7766.
 */
import { createSocket } from 'node:dgram'
import { connect, isIPv6 } from 'node:net'
import { decode, encode } from 'dns-packet'
import type { Answer, DecodedPacket, Packet, Question } from 'dns-packet'
import type { Clock } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { DNS_PORT } from './port-redirect.ts'
import { encodeFrame, createFrameReader } from './stream-frames.ts'

/** Timeout for one attempt. */
const SERVER_TIMEOUT_MS = 2_000

/** Number of passes through the server list. */
const ROUNDS = 2

/** Maximum UDP response size that we accept (the customary size for RFC 6891). */
export const DATAGRAM_BYTES_MAX = 1_232

const QUERY_ID_COUNT = 2 ** 16

/** Masks for the flags in a message header. */
export const FLAGS = {
  recursionDesired: 0x0100,
  authentic: 0x0020,
  checkingDisabled: 0x0010,
  rcode: 0x000f,
} as const

/** The EDNS flag that requests DNSSEC records. */
const DNSSEC_OK = 0x8000

/** Response codes after which the next server is tried. */
const FAILURE_RCODES: ReadonlySet<string> = new Set(['SERVFAIL', 'REFUSED'])
/** Response codes from servers that do not support EDNS. */
const EDNS_UNSUPPORTED: ReadonlySet<string> = new Set(['FORMERR', 'NOTIMP'])

interface UpstreamComponents {
  readonly clock: Clock
  readonly random: Random
  /** Returns addresses in order of preference, with a `#port` suffix if the port is not 53. */
  readonly servers: () => Promise<readonly string[]>
}

interface QueryOptions {
  /** Servers to use instead of the host's. */
  readonly servers?: readonly string[] | undefined
  /** The {@link FLAGS} that the client set. */
  readonly flags?: number
  readonly isDnssecOk?: boolean
}

/** Whether the response reports a server failure or refusal. */
export function isFailure(packet: DecodedPacket): boolean {
  return FAILURE_RCODES.has(rcodeOf(packet))
}

/** A client for the upstream name servers. */
export class Upstream {
  readonly #components: UpstreamComponents

  constructor(components: UpstreamComponents) {
    this.#components = components
  }

  /**
   * Tries the servers until one answers. If they all report failures, returns the first failure.
   * @throws UNAVAILABLE if there are no servers or none responds
   */
  async query(
    question: Question,
    signal: AbortSignal,
    options: QueryOptions = {},
  ): Promise<DecodedPacket> {
    const servers = new Set(options.servers ?? (await this.#components.servers()))
    const errors: string[] = []
    let failure: DecodedPacket | undefined
    for (let round = 0; round < ROUNDS; round += 1) {
      for (const server of servers) {
        try {
          const packet = await this.#queryServer(
            server,
            this.#buildQuery(question, options),
            signal,
          )
          if (!isFailure(packet)) return packet
          failure ??= packet
          servers.delete(server)
        } catch (error) {
          if (signal.aborted) throw error
          errors.push(`${server}: ${errorText(error)}`)
        }
      }
    }
    if (failure !== undefined) return failure
    const reason = errors.length === 0 ? 'the host has no DNS server configured' : errors.join('; ')
    throw new SwarmError('UNAVAILABLE', `name ${question.name}: ${reason}`)
  }

  async #queryServer(server: string, query: Query, signal: AbortSignal): Promise<DecodedPacket> {
    const [address = '', port = String(DNS_PORT)] = server.split('#')
    const target = { address, port: Number(port) }
    const response = await this.#withTimeout(signal, (limit) => queryUdp(target, query, limit))
    if (query.additionals !== undefined && EDNS_UNSUPPORTED.has(rcodeOf(response))) {
      const { additionals: _edns, ...plain } = query
      return await this.#queryServer(server, plain, signal)
    }
    if (!response.flag_tc) return response
    return await this.#withTimeout(signal, (limit) => queryTcp(target, query, limit))
  }

  #buildQuery(question: Question, { flags = 0, isDnssecOk = false }: QueryOptions): Query {
    return {
      type: 'query',
      id: this.#components.random.integer(QUERY_ID_COUNT),
      flags: FLAGS.recursionDesired | flags,
      questions: [question],
      additionals: [edns(isDnssecOk)],
    }
  }

  async #withTimeout<T>(signal: AbortSignal, send: (limit: AbortSignal) => Promise<T>): Promise<T> {
    using limit = deadline(this.#components.clock, SERVER_TIMEOUT_MS, 'query', signal)
    return await send(limit.signal)
  }
}

/** Builds the EDNS record that advertises the sender's capabilities. */
export function edns(isDnssecOk: boolean): Answer {
  return {
    type: 'OPT',
    name: '.',
    udpPayloadSize: DATAGRAM_BYTES_MAX,
    extendedRcode: 0,
    ednsVersion: 0,
    flags: isDnssecOk ? DNSSEC_OK : 0,
    flag_do: isDnssecOk,
    options: [],
  }
}

interface Server {
  readonly address: string
  readonly port: number
}

type Query = Packet & { readonly id: number }

function queryUdp(server: Server, query: Query, signal: AbortSignal): Promise<DecodedPacket> {
  return new Promise((resolve, reject) => {
    const socket = createSocket(isIPv6(server.address) ? 'udp6' : 'udp4')
    const end = (finish: () => void): void => {
      signal.removeEventListener('abort', onAbort)
      socket.close()
      finish()
    }
    const onAbort = (): void => end(() => reject(signal.reason as Error))
    if (signal.aborted) {
      onAbort()
      return
    }
    signal.addEventListener('abort', onAbort, { once: true })
    socket.once('error', (error) => end(() => reject(error)))
    // Connect the socket, so that the kernel drops datagrams from other senders and reports a
    // closed port. Do not pass a callback to `connect`: if there is no route, the callback would be
    // called instead of the `error` listener.
    socket.once('connect', () => socket.send(encode(query))).connect(server.port, server.address)
    socket.on('message', (bytes) => {
      const packet = decodeResponse(query, bytes)
      if (packet !== undefined) end(() => resolve(packet))
    })
  })
}

function queryTcp(server: Server, query: Query, signal: AbortSignal): Promise<DecodedPacket> {
  return new Promise((resolve, reject) => {
    const socket = connect({ host: server.address, port: server.port, signal })
    const onChunk = createFrameReader((bytes) => {
      const packet = decodeResponse(query, bytes)
      if (packet === undefined) return
      resolve(packet)
      socket.destroy()
    })
    socket.once('connect', () => socket.write(encodeFrame(encode(query))))
    socket.on('data', onChunk)
    socket.once('error', reject)
    socket.once('close', () =>
      reject(new SwarmError('UNAVAILABLE', 'connection closed without a response')),
    )
  })
}

/** Decodes `bytes` if they are a response to this query. */
function decodeResponse(query: Query, bytes: Buffer): DecodedPacket | undefined {
  const packet = tryDecode(bytes)
  const [sent] = query.questions ?? []
  const [echoed] = packet?.questions ?? []
  const isSameQuestion =
    echoed?.name.toLowerCase() === sent?.name.toLowerCase() && echoed?.type === sent?.type
  return packet?.type === 'response' && packet.id === query.id && isSameQuestion
    ? packet
    : undefined
}

function rcodeOf(packet: DecodedPacket): string {
  return (packet as { readonly rcode?: string }).rcode ?? ''
}

/** Decodes a packet. Returns undefined if it is malformed. */
export function tryDecode(bytes: Buffer): DecodedPacket | undefined {
  try {
    return decode(bytes)
  } catch {
    return undefined
  }
}
