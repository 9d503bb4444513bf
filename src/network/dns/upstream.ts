/**
 * Asks the servers of the host: each question from a port of its own under an identifier of its own
 * (an answer must match both, and the question), one server after the other until one knows, over
 * TCP when the answer was cut, without EDNS where a server does not understand it.
 * Source: RFC 1035, RFC 5452 §9, RFC 6891 §7, RFC 7766.
 */
import { createSocket } from 'node:dgram'
import { connect, isIPv6 } from 'node:net'
import { decode, encode } from 'dns-packet'
import type { Answer, DecodedPacket, Packet, Question } from 'dns-packet'
import type { Clock } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { frameOf, messagesIn } from './stream-frames.ts'

/** Milliseconds that a server may take. */
const SERVER_TIMEOUT_MS = 2_000

/** How often the list of servers is gone through. */
const ROUNDS = 2

/** Bytes of an answer that is taken by datagram (RFC 6891's customary size). */
export const DATAGRAM_BYTES_MAX = 1_232

const DNS_PORT = 53
const IDENTIFIERS = 2 ** 16

/** Bits of a message's flags. */
export const FLAGS = {
  recursionDesired: 0x0100,
  authentic: 0x0020,
  checkingDisabled: 0x0010,
  rcode: 0x000f,
} as const

/** A bit of EDNS: the client wants DNSSEC's records, too. */
const DNSSEC_OK = 0x8000

/** The server cannot say: another one may. */
const FAILURES: ReadonlySet<string> = new Set(['SERVFAIL', 'REFUSED'])
/** The server does not know EDNS. */
const TOO_OLD: ReadonlySet<string> = new Set(['FORMERR', 'NOTIMP'])

/** What asking needs. */
interface UpstreamComponents {
  readonly clock: Clock
  readonly random: Random
  /** Addresses with a port behind `#` where it is not 53, best first. */
  readonly servers: () => Promise<readonly string[]>
}

/** How a question is asked. */
interface AskOptions {
  /** In place of the host's. */
  readonly servers?: readonly string[] | undefined
  /** Those of {@link FLAGS} that the client set. */
  readonly flags?: number
  readonly isDnssecOk?: boolean
}

/** Whether the answer says that the server could not find out. */
export function isFailure(answer: DecodedPacket): boolean {
  return FAILURES.has(rcodeOf(answer))
}

/** Asks upstream servers. */
export class Upstream {
  readonly #components: UpstreamComponents

  constructor(components: UpstreamComponents) {
    this.#components = components
  }

  /**
   * Asks until a server knows. When none does, what the first one said.
   * @throws UNAVAILABLE when there is no server, or none answers
   */
  async ask(
    question: Question,
    signal: AbortSignal,
    options: AskOptions = {},
  ): Promise<DecodedPacket> {
    const servers = new Set(options.servers ?? (await this.#components.servers()))
    const faults: string[] = []
    let failure: DecodedPacket | undefined
    for (let round = 0; round < ROUNDS; round += 1) {
      for (const server of servers) {
        try {
          const answer = await this.#askServer(server, this.#query(question, options), signal)
          if (!isFailure(answer)) return answer
          failure ??= answer
          servers.delete(server)
        } catch (error) {
          if (signal.aborted) throw error
          faults.push(`${server}: ${errorText(error)}`)
        }
      }
    }
    if (failure !== undefined) return failure
    const why = faults.length === 0 ? 'the host has no DNS server configured' : faults.join('; ')
    throw new SwarmError('UNAVAILABLE', `name ${question.name}: ${why}`)
  }

  async #askServer(server: string, query: Query, signal: AbortSignal): Promise<DecodedPacket> {
    const [address = '', port = String(DNS_PORT)] = server.split('#')
    const where = { address, port: Number(port) }
    const cut = await this.#inTime(signal, (limit) => byDatagram(where, query, limit))
    if (query.additionals !== undefined && TOO_OLD.has(rcodeOf(cut))) {
      const { additionals: _edns, ...plain } = query
      return await this.#askServer(server, plain, signal)
    }
    if (!cut.flag_tc) return cut
    return await this.#inTime(signal, (limit) => byStream(where, query, limit))
  }

  #query(question: Question, { flags = 0, isDnssecOk = false }: AskOptions): Query {
    return {
      type: 'query',
      id: this.#components.random.integer(IDENTIFIERS),
      flags: FLAGS.recursionDesired | flags,
      questions: [question],
      additionals: [edns(isDnssecOk)],
    }
  }

  async #inTime<T>(signal: AbortSignal, ask: (limit: AbortSignal) => Promise<T>): Promise<T> {
    using limit = deadline(this.#components.clock, SERVER_TIMEOUT_MS, 'query', signal)
    return await ask(limit.signal)
  }
}

/** What a message says of its sender's abilities. */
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

function byDatagram(server: Server, query: Query, signal: AbortSignal): Promise<DecodedPacket> {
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
    // Connected: the kernel drops what comes from anybody else, and tells when the port is closed.
    // No callback: it would be called without a route too, in place of `error`.
    socket.once('connect', () => socket.send(encode(query))).connect(server.port, server.address)
    socket.on('message', (bytes) => {
      const answer = answerTo(query, bytes)
      if (answer !== undefined) end(() => resolve(answer))
    })
  })
}

function byStream(server: Server, query: Query, signal: AbortSignal): Promise<DecodedPacket> {
  return new Promise((resolve, reject) => {
    const socket = connect({ host: server.address, port: server.port, signal })
    const messages = messagesIn((bytes) => {
      const answer = answerTo(query, bytes)
      if (answer === undefined) return
      resolve(answer)
      socket.destroy()
    })
    socket.once('connect', () => socket.write(frameOf(encode(query))))
    socket.on('data', messages)
    socket.once('error', reject)
    socket.once('close', () => reject(new SwarmError('UNAVAILABLE', 'closed without an answer')))
  })
}

/** The answer in `bytes` if it is one to this query. */
function answerTo(query: Query, bytes: Buffer): DecodedPacket | undefined {
  const answer = decoded(bytes)
  const [asked] = query.questions ?? []
  const [echoed] = answer?.questions ?? []
  const same =
    echoed?.name.toLowerCase() === asked?.name.toLowerCase() && echoed?.type === asked?.type
  return answer?.type === 'response' && answer.id === query.id && same ? answer : undefined
}

function rcodeOf(answer: DecodedPacket): string {
  return (answer as { readonly rcode?: string }).rcode ?? ''
}

/** The packet in `bytes`, or undefined when it is none. */
export function decoded(bytes: Buffer): DecodedPacket | undefined {
  try {
    return decode(bytes)
  } catch {
    return undefined
  }
}
