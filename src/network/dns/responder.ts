/**
 * Answers DNS queries. The swarm's names come from the local replica, and all others are forwarded
 * upstream.
 *
 * Rules:
 * - Only this node's tasks get answers. They are identified by source address, which is never
 *   rewritten on the way here.
 * - Unknown names are forwarded even if they look like ours, because that may be a coincidence, as
 *   with `printer`, `tasks.example.com` or `metadata.google.internal`. The exception is
 *   `tasks.web.front` or `peers.web.front` when the caller is on the network `front`.
 * - If no upstream server can answer for `web`, `tasks.web` or `peers.web`, the name does not
 *   exist. A missing service is then reported as such on a node that is offline.
 * - A name that the swarm knows has only address records.
 */
import type { Answer, DecodedPacket, OptAnswer, Packet, Question } from 'dns-packet'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { AF_INET6, addressText } from '../netlink/rtnetlink/address.ts'
import { AnswerCache } from './answer-cache.ts'
import type { Caller, NamedAddresses, Names } from './names.ts'
import { FLAGS, edns, isFailure, type Upstream } from './upstream.ts'

/** TTL of a service's address, which is stable for the lifetime of the service. */
const SERVICE_TTL_S = 10

/** TTL of task addresses, which change often. */
const TASK_TTL_S = 1

/** Returns the TTL of a name's records in seconds. */
export function ttlOf({ kind }: Pick<NamedAddresses, 'kind'>): number {
  return kind === 'service' ? SERVICE_TTL_S : TASK_TTL_S
}

/** Maximum number of pending upstream queries. Further ones fail immediately. */
const UPSTREAM_PENDING_MAX = 1_000

const RCODES = { NOERROR: 0, FORMERR: 1, SERVFAIL: 2, NXDOMAIN: 3, NOTIMP: 4, REFUSED: 5 } as const
const SHORT_NAME = /^(?:tasks\.|peers\.)?[^.]+$/i
const IPV4_BYTES = 4
const RECURSION_AVAILABLE = 0x0080
const AUTHORITATIVE = 0x0400

/** The name lookups that the responder needs. */
export type KnownNames = Pick<Names, 'callerAt' | 'lookup' | 'reverse' | 'networkNames'>

export interface ResponderComponents {
  readonly clock: Clock
  readonly random: Random
  /** Returns the current names. */
  readonly names: () => Promise<KnownNames>
  readonly upstream: Pick<Upstream, 'query'>
  /** Maps one of the swarm's IPv4 addresses to its IPv6 counterpart. Omitted without IPv6. */
  readonly ipv6Of?: ((address: string) => string | undefined) | undefined
}

type Rcode = keyof typeof RCODES

export class Responder {
  readonly #components: ResponderComponents
  readonly #cache: AnswerCache
  readonly #stopping = new AbortController()
  #pending = 0

  constructor(components: ResponderComponents) {
    this.#components = components
    this.#cache = new AnswerCache(components.clock)
  }

  /** Returns the response to `query` from `address`, or undefined if it should be ignored. */
  async respond(query: DecodedPacket, address: string): Promise<Packet | undefined> {
    if (query.type !== 'query') return undefined
    const { opcode } = query as { readonly opcode?: string }
    if (opcode !== undefined && opcode !== 'QUERY') return reply(query, 'NOTIMP')
    const [question, ...more] = query.questions ?? []
    if (question === undefined || more.length > 0) return reply(query, 'FORMERR')
    const names = await this.#components.names()
    const caller = names.callerAt(address)
    if (caller === undefined) return reply(query, 'REFUSED')
    const found = this.#answerLocally(query, question, { names, caller })
    if (found !== undefined) return found
    if (!caller.outside || isReplicaName(question.name, names.networkNames(caller)))
      return reply(query, 'NXDOMAIN')
    const forwarded = await this.#forward(query, question, caller.servers)
    if (forwarded !== undefined) return relayResponse(query, forwarded)
    return reply(query, SHORT_NAME.test(question.name) ? 'NXDOMAIN' : 'SERVFAIL')
  }

  /** Aborts the pending upstream queries. */
  close(): void {
    this.#stopping.abort(new Error('resolver: closed'))
  }

  #answerLocally(
    query: DecodedPacket,
    question: Question,
    { names, caller }: { readonly names: KnownNames; readonly caller: Caller },
  ): Packet | undefined {
    const { name, type } = question
    if (type === 'PTR') {
      const address = parseReverseName(name) ?? this.#parseIpv6ReverseName(name)
      const target = address === undefined ? undefined : names.reverse(caller, address)
      if (target === undefined) return undefined
      return authoritativeResponse(query, [{ type, name, ttl: TASK_TTL_S, data: target }])
    }
    const resolved = names.lookup(caller, name)
    if (resolved === undefined) return undefined
    // Clients send `ANY`, although the library's types do not include it.
    const types = (type as string) === 'ANY' ? (['A', 'AAAA'] as const) : ([type] as const)
    return authoritativeResponse(
      query,
      types.flatMap((entry) => this.#records(name, entry, resolved)),
    )
  }

  #records(name: string, type: string, resolved: NamedAddresses): Answer[] {
    const ttl = ttlOf(resolved)
    const { ipv6Of } = this.#components
    const addresses = this.#shuffled(resolved.addresses)
    if (type === 'A') return addresses.map((data) => ({ type: 'A', name, ttl, data }))
    if (type !== 'AAAA') return []
    const ipv6Addresses = resolved.hasIpv6
      ? addresses.flatMap((address) => ipv6Of?.(address) ?? [])
      : this.#shuffled(resolved.ipv6Addresses ?? [])
    return ipv6Addresses.map((data) => ({ type: 'AAAA', name, ttl, data }))
  }

  /** Maps an `….ip6.arpa` name to its address, or in the swarm to the corresponding IPv4 one. */
  #parseIpv6ReverseName(name: string): string | undefined {
    const nibbles = /^((?:[0-9a-f]\.){32})ip6\.arpa$/i.exec(name)?.[1]
    if (nibbles === undefined) return undefined
    const bytes = Buffer.from(nibbles.split('.').toReversed().join(''), 'hex')
    const ipv4 = bytes.subarray(-IPV4_BYTES).join('.')
    const ipv6 = addressText(AF_INET6, bytes)
    return this.#components.ipv6Of?.(ipv4) === ipv6 ? ipv4 : ipv6
  }

  /** Returns the addresses in random order. This spreads the load, since clients use the first. */
  #shuffled(addresses: readonly string[]): string[] {
    const remaining = [...addresses]
    const shuffled: string[] = []
    while (remaining.length > 0) {
      shuffled.push(...remaining.splice(this.#components.random.integer(remaining.length), 1))
    }
    return shuffled
  }

  /**
   * Returns the upstream response, or undefined if every server fails. Callers with different
   * servers do not share cache entries.
   */
  async #forward(
    query: DecodedPacket,
    question: Question,
    servers?: readonly string[],
  ): Promise<Packet | undefined> {
    const flags = (query.flags ?? 0) & (FLAGS.authentic | FLAGS.checkingDisabled)
    const options = { servers, flags, isDnssecOk: isDnssecOk(query) }
    const keyParts = [question.type, question.class ?? 'IN', question.name.toLowerCase()]
    const key = [...keyParts, flags, options.isDnssecOk, ...(servers ?? [])].join(' ')
    const cached = this.#cache.get(key, { stale: false })
    if (cached !== undefined) return cached
    if (this.#pending >= UPSTREAM_PENDING_MAX) return undefined
    this.#pending += 1
    const stale = (): Packet | undefined => this.#cache.get(key, { stale: true })
    try {
      const upstreamResponse = await this.#components.upstream.query(
        question,
        this.#stopping.signal,
        options,
      )
      this.#cache.put(key, upstreamResponse)
      return isFailure(upstreamResponse) ? stale() : upstreamResponse
    } catch (error) {
      if (!isSwarmError(error) && !this.#stopping.signal.aborted) throw error
      return stale()
    } finally {
      this.#pending -= 1
    }
  }
}

/** Whether the name has the form `tasks.web.front`, where `front` is one of these networks. */
function isReplicaName(name: string, networks: readonly string[]): boolean {
  const rest = /^(?:tasks|peers)\.(.+)$/.exec(name.toLowerCase())?.[1] ?? ''
  return networks.some((network) => rest.endsWith(`.${network.toLowerCase()}`))
}

/** `4.3.2.1.in-addr.arpa` → `1.2.3.4` */
function parseReverseName(name: string): string | undefined {
  const match = /^(\d+)\.(\d+)\.(\d+)\.(\d+)\.in-addr\.arpa$/i.exec(name)
  return match === null ? undefined : match.slice(1, 5).toReversed().join('.')
}

/** Builds a response without records. */
export function reply(query: DecodedPacket, rcode: Rcode): Packet {
  return response(query, RCODES[rcode], {})
}

function authoritativeResponse(query: DecodedPacket, answers: Answer[]): Packet {
  return response(query, AUTHORITATIVE, { answers })
}

/** Rewrites an upstream response with the client's query ID and question spelling. */
function relayResponse(query: DecodedPacket, upstreamResponse: Packet): Packet {
  const { answers = [], authorities = [] } = upstreamResponse
  const additionals = (upstreamResponse.additionals ?? []).filter((entry) => entry.type !== 'OPT')
  const wantsAuthenticData = isDnssecOk(query) || ((query.flags ?? 0) & FLAGS.authentic) !== 0
  const forwardedFlags = FLAGS.rcode | (wantsAuthenticData ? FLAGS.authentic : 0)
  return response(query, (upstreamResponse.flags ?? 0) & forwardedFlags, {
    answers,
    authorities,
    additionals,
  })
}

/** Builds a response, which uses EDNS if the query did. */
function response(query: DecodedPacket, flags: number, sections: Partial<Packet>): Packet {
  const echoedFlags = (query.flags ?? 0) & (FLAGS.recursionDesired | FLAGS.checkingDisabled)
  const { additionals = [] } = sections
  return {
    type: 'response',
    ...withoutUndefined({ id: query.id }),
    flags: flags | echoedFlags | RECURSION_AVAILABLE,
    questions: query.questions ?? [],
    ...sections,
    additionals:
      findEdns(query) === undefined ? additionals : [...additionals, edns(isDnssecOk(query))],
  }
}

function isDnssecOk(query: DecodedPacket): boolean {
  return findEdns(query)?.flag_do === true
}

function findEdns(query: DecodedPacket): OptAnswer | undefined {
  return query.additionals?.find((entry) => entry.type === 'OPT')
}
