/**
 * Decides which node of a site may fetch a digest over the uplink. The nodes that want the digest
 * send their claims to the same arbiter several times a second (`uplink-permit.ts`).
 *
 * The arbiter needs neither the content nor a leader, and keeps its state only in memory. A permit
 * is not a lock: if two nodes believe that they have it, they only waste bandwidth.
 */
import * as z from 'zod'
import { BoundedMap } from '../../base/bounded-map.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { meshMethod, type RequestOf, type ResponseOf } from '../../base/mesh-method.ts'
import type { ImagePeers } from '../interfaces.ts'
import type { Digest } from '../oci/digest.ts'
import { digestSchema } from '../peers/peer-protocol.ts'
import { isAtOwnSite } from './source-ranks.ts'

/** A claim that is not repeated within this time is dropped. */
const CLAIM_TTL_MS = 10_000
/** A node that receives nothing for this long must let the other nodes go first. */
export const PERMIT_STALL_MS = 30_000
/** Maximum number of digests with claims. The least recently claimed ones are forgotten. */
const DIGESTS_MAX = 256
const OTHERS_MAX = 8

/**
 * The `missingBytes` of a node that does not know yet how much it lacks. Such a node goes first,
 * and the permit is assigned again once it knows.
 */
export const UNKNOWN_BYTES = 0

export const PERMIT_METHOD = meshMethod({
  // The released name of a permit.
  name: 'image.turn',
  callers: 'members',
  request: () =>
    z.object({
      digest: digestSchema,
      /** How much of the content the node lacked at first. Null if it does not need the uplink. */
      missingBytes: z.int().nonnegative().nullable(),
      /** Changes whenever the node makes progress. */
      progress: z.int().nonnegative(),
      /** The node that had the permit in the last response, which a new arbiter adopts. */
      holder: z.string().max(64).optional(),
    }),
  response: () =>
    z.object({
      /** The node that has the permit. */
      holder: z.string().max(64).optional(),
      /** Some of the other nodes that have part of the content. */
      others: z.array(z.string().max(64)).max(OTHERS_MAX),
    }),
})

export type PermitRequest = RequestOf<typeof PERMIT_METHOD>
export type PermitResponse = ResponseOf<typeof PERMIT_METHOD>

interface Claim {
  readonly missingBytes: number | null
  readonly progress: number
  /** Monotonic time. */
  readonly receivedAtMs: number
  /** How often the node has had the permit without making progress. */
  stalls: number
}

interface Contest {
  /** By node ID, in order of arrival. */
  readonly claims: Map<string, Claim>
  holder: string | undefined
  /** When the holder got the permit or last made progress. */
  progressAtMs: number
}

interface Components {
  readonly clock: Clock
  readonly peers: ImagePeers
}

export class PermitArbiter {
  readonly #components: Components
  readonly #contests = new BoundedMap<Digest, Contest>(DIGESTS_MAX)

  constructor(components: Components) {
    this.#components = components
  }

  serve(): void {
    const { peers } = this.#components
    peers.handle(PERMIT_METHOD, (request, nodeId) => {
      if (isAtOwnSite(peers, nodeId)) return this.claim(request, nodeId)
      throw new SwarmError('PERMISSION_DENIED', `node ${nodeId} is not at this node's site`)
    })
  }

  claim(request: PermitRequest, nodeId: string): PermitResponse {
    const { missingBytes, progress } = request
    const nowMs = this.#components.clock.monotonicMs()
    const contest = this.#contestFor(request, nowMs)
    const { claims } = contest
    const previous = claims.get(nodeId)
    claims.set(nodeId, {
      missingBytes,
      progress,
      receivedAtMs: nowMs,
      stalls: previous?.stalls ?? 0,
    })
    if (contest.holder === nodeId) {
      if (progress !== previous?.progress) contest.progressAtMs = nowMs
      const hasMeasured = previous?.missingBytes === UNKNOWN_BYTES && missingBytes !== UNKNOWN_BYTES
      if (missingBytes === null || hasMeasured) contest.holder = undefined
    }
    this.#dropDeadClaims(claims, nowMs)
    assignPermit(contest, nowMs)
    const others = [...claims]
      .filter(([other, claim]) => other !== nodeId && claim.missingBytes !== UNKNOWN_BYTES)
      .toSorted(([, a], [, b]) => (a.missingBytes ?? 0) - (b.missingBytes ?? 0))
      .slice(0, OTHERS_MAX)
      .map(([other]) => other)
    return contest.holder === undefined ? { others } : { holder: contest.holder, others }
  }

  #contestFor({ digest, holder }: PermitRequest, nowMs: number): Contest {
    const known = this.#contests.get(digest)
    const contest = known ?? { claims: new Map<string, Claim>(), holder, progressAtMs: nowMs }
    if (known === undefined && holder !== undefined) {
      contest.claims.set(holder, { missingBytes: 1, progress: 0, receivedAtMs: nowMs, stalls: 0 })
    }
    this.#contests.set(digest, contest)
    return contest
  }

  #dropDeadClaims(claims: Map<string, Claim>, nowMs: number): void {
    const { peers } = this.#components
    const alive = new Set([peers.sites?.()?.selfId, ...peers.peers()])
    for (const [nodeId, { receivedAtMs }] of claims) {
      if (!alive.has(nodeId) || nowMs - receivedAtMs > CLAIM_TTL_MS) claims.delete(nodeId)
    }
  }
}

/**
 * A holder keeps the permit while it makes progress. The next one is the node that lacks the least,
 * because its earlier version of the content also serves as a compression dictionary.
 */
function assignPermit(contest: Contest, nowMs: number): void {
  const current = contest.claims.get(contest.holder ?? '')
  if (current !== undefined) {
    if (nowMs - contest.progressAtMs < PERMIT_STALL_MS) return
    current.stalls++
  }
  const [next] = [...contest.claims]
    .flatMap(([nodeId, { missingBytes, stalls }]) =>
      missingBytes === null ? [] : [{ nodeId, missingBytes, stalls }],
    )
    .toSorted((a, b) => a.stalls - b.stalls || a.missingBytes - b.missingBytes)
  contest.holder = next?.nodeId
  contest.progressAtMs = nowMs
}
