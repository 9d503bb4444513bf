/**
 * A bounded LRU cache of upstream responses. An entry is fresh for its TTL, and is served stale
 * while no server is reachable, so that a disconnected site keeps its last known answers (RFC
 * 8767).
 */
import type { DecodedPacket, Packet } from 'dns-packet'
import { BoundedMap } from '../../base/bounded-map.ts'
import type { Clock } from '../../base/clock.ts'

/** Maximum number of cached responses. */
const ANSWERS_MAX = 1_000

/** Upper bound on the TTL of a cached response. */
const TTL_MAX_S = 300

/** TTL of a negative response that does not specify one. */
const NEGATIVE_TTL_S = 15

/** How long a stale response may be served while no server is reachable (RFC 8767 §5). */
const STALE_MAX_S = 24 * 60 * 60

/** TTL given to the records of a stale response (RFC 8767 §5). */
const STALE_TTL_S = 30

interface CacheEntry {
  readonly packet: DecodedPacket
  readonly atMs: number
  readonly ttlS: number
}

/** Caches responses by query. */
export class AnswerCache {
  readonly #clock: Clock
  /** Ordered from least to most recently used. */
  readonly #entries = new BoundedMap<string, CacheEntry>(ANSWERS_MAX)

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Returns the cached response with its remaining TTLs, or undefined if there is no usable one.
   */
  get(key: string, options: { readonly stale: boolean }): Packet | undefined {
    const entry = this.#entries.get(key)
    if (entry === undefined) return undefined
    const ageS = Math.floor((this.#clock.monotonicMs() - entry.atMs) / 1_000)
    const fresh = ageS < entry.ttlS
    if (!fresh && !(options.stale && ageS < entry.ttlS + STALE_MAX_S)) return undefined
    // Setting the entry again marks it as recently used.
    this.#entries.set(key, entry)
    return withTtls(entry.packet, (ttlS) => (fresh ? Math.max(1, ttlS - ageS) : STALE_TTL_S))
  }

  /** Caches successful and NXDOMAIN responses, but not server failures. */
  put(key: string, packet: DecodedPacket): void {
    const { rcode } = packet as { readonly rcode?: string }
    if (rcode !== 'NOERROR' && rcode !== 'NXDOMAIN') return
    this.#entries.set(key, { packet, atMs: this.#clock.monotonicMs(), ttlS: cacheTtl(packet) })
  }
}

/** Returns the lowest TTL of the answers, or else the zone's negative TTL, in seconds. */
function cacheTtl(packet: DecodedPacket): number {
  const ttls = (packet.answers ?? []).flatMap((record) =>
    'ttl' in record ? (record.ttl ?? []) : [],
  )
  if (ttls.length > 0) return Math.min(TTL_MAX_S, ...ttls)
  for (const record of packet.authorities ?? []) {
    if (record.type === 'SOA') return Math.min(TTL_MAX_S, record.ttl ?? 0, record.data.minimum ?? 0)
  }
  return NEGATIVE_TTL_S
}

function withTtls(packet: DecodedPacket, remaining: (ttlS: number) => number): Packet {
  const adjustTtls = <T extends { type: string }>(records: readonly T[] | undefined): T[] =>
    (records ?? []).map((record) =>
      'ttl' in record && record.type !== 'OPT'
        ? { ...record, ttl: remaining(Number(record.ttl)) }
        : record,
    )
  return {
    ...packet,
    answers: adjustTtls(packet.answers),
    authorities: adjustTtls(packet.authorities),
    additionals: adjustTtls(packet.additionals),
  }
}
