/**
 * Sends log entries over an expensive link only once, however many workers are behind it. The first
 * worker of a site that needs an append receives it in full and becomes its relay. The others
 * receive only the digest and the relay's ID, and fetch the append from the relay.
 *
 * |  leader ══ append ══► relay ── append ───┐
 *      ╚═════ digest, relay ══════════► worker
 *
 * Invariant: Raft receives only bytes whose digest arrived on the sender's own link, and attributes
 * them to that sender, so a relay cannot forge anything. If the relay is dead, slow or dishonest,
 * the worker asks the leader, which then stops offering that relay to that worker for a while.
 * Responses, heartbeats and snapshots are sent directly. An append that cannot be fetched at all is
 * simply lost, and Raft resends it.
 */
import { encode } from 'msgpackr'
import * as z from 'zod'
import { deadline } from '../../base/deadline.ts'
import { isSwarmError, SwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { AppendRequest, Message } from '../../raft/core/message.ts'
import { decodeMessages, encodeMessages } from '../../raft/runtime/wire/codec.ts'
import { RowReader } from '../../raft/runtime/wire/row-reader.ts'
import { AppendCache, hashAppend } from './append-cache.ts'
import { decodeMessagePack } from '../streams/control-message.ts'
import { CONTROL_MESSAGE_BYTES_MAX, type Mesh } from '../interfaces.ts'
import { bytes as bytesSchema, meshMethod } from '../../base/mesh-method.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** First byte of a site relay frame. Neither plain nor compressed Raft frames start with it. */
export const RELAY_FIRST_BYTE = 0xfe
/** Requests an append from a relay, given its digest and the relay's ID. */
export const RELAY_FETCH_METHOD = meshMethod({
  name: 'raft.feed',
  callers: 'members',
  request: () => z.tuple([z.string(), z.string()], z.unknown()),
  response: bytesSchema,
})
/** Requests an append from the leader after the relay failed to deliver it. */
const LEADER_FETCH_METHOD = { ...RELAY_FETCH_METHOD, name: 'raft.unfed' }

/**
 * Size range of relayed appends. A smaller one costs about as much as its digest, and a larger one
 * may not fit in a response.
 */
const RELAYED_BYTES_MIN = 160
const RELAYED_BYTES_MAX = CONTROL_MESSAGE_BYTES_MAX / 2
/** Timeout for a relay's response. The relay may still be receiving the append itself. */
const RELAY_TIMEOUT_MS = 5_000
/** Timeout for the leader's response, which crosses the slow link. */
const LEADER_TIMEOUT_MS = 60_000
/** How long a relay is not offered to a worker after failing to deliver an append to it. */
const EXCLUSION_MS = 5 * 60_000
/**
 * Maximum number of appends per sender that are waiting for their own or an earlier fetch. Further
 * ones are dropped.
 */
const QUEUED_APPENDS_MAX = 512

interface SiteRelayComponents extends ClockAndLog {
  readonly mesh: Pick<Mesh, 'handle' | 'request' | 'peers'>
  /** Returns the member's relayed site, or undefined if it receives everything directly. */
  readonly siteOf: (nodeId: string) => string | undefined
  /**
   * Whether a member may send log entries. Other members cannot make this node cache or fetch
   * anything.
   */
  readonly mayLead: (nodeId: string) => boolean
}

/** Implements all three roles: the leader, the relay, and the worker that fetches from a relay. */
export class SiteRelay {
  readonly #components: SiteRelayComponents
  readonly #cache = new AppendCache()
  /**
   * Maps a worker and relay pair to the monotonic time until which the relay is not offered to the
   * worker.
   */
  readonly #excluded = new Map<string, number>()
  /** One queue per sender, because Raft would reject an append that overtakes another. */
  readonly #queues = new Map<string, SerialQueue>()
  readonly #stop = new AbortController()
  #deliver: ((from: string, message: Message) => void) | undefined

  constructor(components: SiteRelayComponents) {
    this.#components = components
  }

  /** `deliver` receives the messages that result from `onFrame` and `onMessage`. */
  start(deliver: (from: string, message: Message) => void): void {
    const { mesh } = this.#components
    this.#deliver = deliver
    mesh.handle(RELAY_FETCH_METHOD, ([digest]) => this.#onRelayFetch(digest))
    mesh.handle(LEADER_FETCH_METHOD, ([digest, relay], from) =>
      this.#onLeaderFetch({ digest, relay }, from),
    )
  }

  close(): void {
    this.#stop.abort()
  }

  /** Returns the frame to send in place of `message`, or undefined to send it normally. */
  frameFor(to: string, message: Message): Uint8Array | undefined {
    if (message.type !== 'app' || message.entries.length === 0) return undefined
    const { siteOf, clock } = this.#components
    const site = siteOf(to)
    if (site === undefined) return undefined
    const bytes = encodeMessages([{ ...message, to: message.from, commit: 0 }])
    if (bytes.length < RELAYED_BYTES_MIN || bytes.length > RELAYED_BYTES_MAX) return undefined
    const { digest, holders } = this.#cache.put(bytes)
    const nowMs = clock.monotonicMs()
    const relay = [...holders].find(
      (holder) =>
        holder !== to &&
        siteOf(holder) === site &&
        nowMs >= (this.#excluded.get(`${to} ${holder}`) ?? 0),
    )
    if (relay === undefined) holders.add(to)
    const content = relay === undefined ? [bytes] : [null, digest, relay]
    const row = encode([message.to, message.commit, ...content])
    return Buffer.concat([Uint8Array.of(RELAY_FIRST_BYTE), row])
  }

  /**
   * Handles a frame built by `frameFor`.
   * @throws INVALID_ARGUMENT
   */
  onFrame(from: string, frame: Uint8Array): void {
    const row = new RowReader(decodeMessagePack(frame.subarray(1), 'relayed append'))
    const receiverFields = { to: row.uint(), commit: row.uint() }
    const bytes = row.optionalBytes()
    const mayLead = this.#components.mayLead(from)
    if (bytes !== undefined) {
      if (mayLead) this.#cache.put(bytes)
      this.onMessage(from, { ...decodeAppend(bytes), ...receiverFields })
    } else if (mayLead) {
      const source = { leader: from, digest: row.string(), relay: row.string() }
      this.#enqueue(from, async () => {
        const append = await this.#fetch(source)
        return append && { ...append, ...receiverFields }
      })
    }
  }

  /** Handles a message that was sent normally. */
  onMessage(from: string, message: Message): void {
    const mustWait = message.type === 'app' && this.#queues.has(from)
    if (mustWait) this.#enqueue(from, () => Promise.resolve(message))
    else this.#deliver?.(from, message)
  }

  /**
   * Queues a message for in-order delivery. Its fetch starts immediately, so that the delays of a
   * slow relay do not add up.
   */
  #enqueue(from: string, getMessage: () => Promise<Message | undefined>): void {
    const queue = this.#queues.get(from) ?? new SerialQueue()
    if (queue.size >= QUEUED_APPENDS_MAX) return
    this.#queues.set(from, queue)
    const pendingMessage = getMessage()
    // This promise settles with the fetch, which handles every operational error.
    void queue.run(async () => {
      const message = await pendingMessage
      if (queue.size === 1) this.#queues.delete(from)
      if (message !== undefined) this.#deliver?.(from, message)
    })
  }

  async #fetch(source: AppendSource): Promise<AppendRequest | undefined> {
    const { leader, relay } = source
    // A tunnel to the relay might cross the expensive link twice, so use only a direct link.
    const isDirect = this.#components.mesh
      .peers()
      .some(({ nodeId, via }) => nodeId === relay && via === undefined)
    const relayed = isDirect ? await this.#request(relay, RELAY_FETCH_METHOD, source) : undefined
    return relayed ?? this.#request(leader, LEADER_FETCH_METHOD, source)
  }

  async #request(
    peer: string,
    method: typeof RELAY_FETCH_METHOD,
    source: AppendSource,
  ): Promise<AppendRequest | undefined> {
    const { mesh, log } = this.#components
    const timeoutMs = method === RELAY_FETCH_METHOD ? RELAY_TIMEOUT_MS : LEADER_TIMEOUT_MS
    try {
      const bytes = await mesh.request(peer, method, [source.digest, source.relay], { timeoutMs })
      if (hashAppend(bytes) === source.digest) return decodeAppend(bytes)
      log.warn({ peer }, 'rejected relayed log entries that differ from what the leader sent')
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer, err: error }, 'could not fetch log entries')
    }
    return undefined
  }

  async #onRelayFetch(digest: string): Promise<Uint8Array> {
    // Use a derived signal, because hundreds of requests may wait and Node warns about so many
    // listeners.
    const stop = AbortSignal.any([this.#stop.signal])
    using timeout = deadline(this.#components.clock, RELAY_TIMEOUT_MS, 'relayed append', stop)
    return (this.#cache.get(digest) ?? (await this.#cache.waitFor(digest, timeout.signal))).bytes
  }

  /**
   * Serves an append that a relay failed to deliver. The relay is excluded only for the worker that
   * reported the failure.
   */
  #onLeaderFetch({ digest, relay }: Omit<AppendSource, 'leader'>, from: string): Uint8Array {
    const { clock, siteOf } = this.#components
    const append = this.#cache.get(digest)
    const nowMs = clock.monotonicMs()
    for (const [pair, untilMs] of this.#excluded) if (untilMs <= nowMs) this.#excluded.delete(pair)
    if (siteOf(relay) !== undefined) this.#excluded.set(`${from} ${relay}`, nowMs + EXCLUSION_MS)
    if (append === undefined) throw new SwarmError('NOT_FOUND', 'relayed append: no longer cached')
    return append.bytes
  }
}

/** Identifies an append and the nodes that have it. */
interface AppendSource {
  readonly digest: string
  readonly relay: string
  readonly leader: string
}

/** @throws INVALID_ARGUMENT */
function decodeAppend(bytes: Uint8Array): AppendRequest {
  const [message] = decodeMessages(bytes)
  if (message?.type === 'app') return message
  throw new SwarmError('INVALID_ARGUMENT', 'relayed append: unexpected message type')
}
