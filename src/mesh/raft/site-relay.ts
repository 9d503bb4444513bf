/**
 * Sends entries over a costly line once, however many workers are behind it. The first worker of
 * a site that is due an append gets it whole, and is its feeder. The others get its digest and the
 * feeder's name, and fetch it from there.
 *
 *   leader ══ append ══► feeder ── append ──┐
 *      ╚═════ digest, feeder ═════════► worker
 *
 * Invariant: Raft gets only bytes whose digest came by the sender's own link, as a message of that
 * sender. So a feeder can forge nothing. If it is dead, slow or lies, the worker asks the leader,
 * which then names that feeder to it no more for a while. Answers, heartbeats and snapshots go
 * directly. What cannot be fetched at all is a lost message, which Raft repeats.
 */
import { encode } from 'msgpackr'
import type { Clock } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { errorText, isSwarmError, SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { AppendRequest, Message } from '../../raft/core/message.ts'
import { decodeMessages, encodeMessages } from '../../raft/runtime/wire/codec.ts'
import { Row } from '../../raft/runtime/wire/row-reader.ts'
import { AppendCache, digestOf } from './append-cache.ts'
import { decodeMessagePack } from '../streams/control-message.ts'
import { CONTROL_MESSAGE_BYTES_MAX, type Mesh } from '../ports.ts'

/** First byte of a feed's frames; neither Raft's own nor compressed ones begin so. */
export const FEED_FIRST_BYTE = 0xfe
/** Asks a feeder for an append. */
export const FEED_METHOD = 'raft.feed'
/** Asks the leader for one that its feeder did not give. */
const UNFED_METHOD = 'raft.unfed'

/** A smaller append costs about as much as its digest; a larger one may not fit into an answer. */
const FED_BYTES_MIN = 160
const FED_BYTES_MAX = CONTROL_MESSAGE_BYTES_MAX / 2
/** Time for a feeder to answer, to whom the append may still be on its way. */
const FEEDER_TIMEOUT_MS = 5_000
/** The same for the leader, over the thin line. */
const LEADER_TIMEOUT_MS = 60_000
/** For how long a feeder that failed a worker is not named to it. */
const SHUN_MS = 5 * 60_000
/** Appends of one sender that wait for a fetch, their own or an earlier one; more are dropped. */
const WAITING_MAX = 512

/** What a feed is built from. */
interface SiteFeedComponents {
  readonly mesh: Pick<Mesh, 'handle' | 'request' | 'peers'>
  readonly clock: Clock
  readonly log: Logger
  /** The site at which a member feeds and is fed; undefined: it gets everything directly. */
  readonly siteOf: (nodeId: string) => string | undefined
  /** Whether a member may send the log; others cannot make this node keep or fetch anything. */
  readonly mayLead: (nodeId: string) => boolean
}

/** All three parts: the leader's, a feeder's, and that of a worker that is fed. */
export class SiteFeed {
  readonly #components: SiteFeedComponents
  readonly #shelf = new AppendCache()
  /** Until when, by worker and feeder; monotonic milliseconds. */
  readonly #shunned = new Map<string, number>()
  /** By sender: Raft would refuse an append that overtakes another. */
  readonly #waiting = new Map<string, SerialQueue>()
  readonly #stop = new AbortController()
  #deliver: ((from: string, message: Message) => void) | undefined

  constructor(components: SiteFeedComponents) {
    this.#components = components
  }

  /** `deliver` is given what comes of `onFrame` and `onMessage`. */
  start(deliver: (from: string, message: Message) => void): void {
    const { mesh } = this.#components
    this.#deliver = deliver
    mesh.handle(FEED_METHOD, (body) => this.#onFeed(new Row(body)))
    mesh.handle(UNFED_METHOD, (body, from) => Promise.resolve(this.#onUnfed(new Row(body), from)))
  }

  close(): void {
    this.#stop.abort()
  }

  /** The frame to send in place of `message`; undefined: it goes as it is. */
  frameFor(to: string, message: Message): Uint8Array | undefined {
    if (message.type !== 'app' || message.entries.length === 0) return undefined
    const { siteOf, clock } = this.#components
    const site = siteOf(to)
    if (site === undefined) return undefined
    const bytes = encodeMessages([{ ...message, to: message.from, commit: 0 }])
    if (bytes.length < FED_BYTES_MIN || bytes.length > FED_BYTES_MAX) return undefined
    const { digest, holders } = this.#shelf.put(bytes)
    const nowMs = clock.monotonicMs()
    const feeder = [...holders].find(
      (one) =>
        one !== to && siteOf(one) === site && nowMs >= (this.#shunned.get(`${to} ${one}`) ?? 0),
    )
    if (feeder === undefined) holders.add(to)
    const content = feeder === undefined ? [bytes] : [null, digest, feeder]
    const row = encode([message.to, message.commit, ...content])
    return Buffer.concat([Uint8Array.of(FEED_FIRST_BYTE), row])
  }

  /** Takes what `frameFor` made. @throws INVALID_ARGUMENT */
  onFrame(from: string, frame: Uint8Array): void {
    const row = new Row(decodeMessagePack(frame.subarray(1), 'fed append'))
    const own = { to: row.count(), commit: row.count() }
    const bytes = row.optionalBytes()
    const mayLead = this.#components.mayLead(from)
    if (bytes !== undefined) {
      if (mayLead) this.#shelf.put(bytes)
      this.onMessage(from, { ...appendIn(bytes), ...own })
    } else if (mayLead) {
      const source = { leader: from, digest: row.text(), feeder: row.text() }
      this.#enqueue(from, async () => {
        const append = await this.#fetch(source)
        return append && { ...append, ...own }
      })
    }
  }

  /** Takes a message that came as it is. */
  onMessage(from: string, message: Message): void {
    const mustWait = message.type === 'app' && this.#waiting.has(from)
    if (mustWait) this.#enqueue(from, () => Promise.resolve(message))
    else this.#deliver?.(from, message)
  }

  /** Fetches run side by side, so that the delays of a slow feeder do not add up. */
  #enqueue(from: string, obtain: () => Promise<Message | undefined>): void {
    const queue = this.#waiting.get(from) ?? new SerialQueue()
    if (queue.size >= WAITING_MAX) return
    this.#waiting.set(from, queue)
    const obtained = obtain()
    // Owned: it ends with the fetch, which handles every operating error.
    void queue.run(async () => {
      const message = await obtained
      if (queue.size === 1) this.#waiting.delete(from)
      if (message !== undefined) this.#deliver?.(from, message)
    })
  }

  async #fetch(source: Source): Promise<AppendRequest | undefined> {
    const { leader, feeder } = source
    // A way through others may cross the costly line twice.
    const isNear = this.#components.mesh
      .peers()
      .some(({ nodeId, via }) => nodeId === feeder && via === undefined)
    const fed = isNear ? await this.#ask(feeder, FEED_METHOD, source) : undefined
    return fed ?? this.#ask(leader, UNFED_METHOD, source)
  }

  async #ask(peer: string, method: string, source: Source): Promise<AppendRequest | undefined> {
    const { mesh, log } = this.#components
    const timeoutMs = method === FEED_METHOD ? FEEDER_TIMEOUT_MS : LEADER_TIMEOUT_MS
    try {
      const bytes = await mesh.request(peer, method, [source.digest, source.feeder], { timeoutMs })
      if (bytes instanceof Uint8Array && digestOf(bytes) === source.digest) return appendIn(bytes)
      log.warn({ peer }, 'refused log entries that differ from what the leader sent')
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer, err: errorText(error) }, 'log entries were not fetched')
    }
    return undefined
  }

  async #onFeed(row: Row): Promise<Uint8Array> {
    const digest = row.text()
    // A signal of its own: hundreds may wait, and Node warns of so many listeners.
    const stop = AbortSignal.any([this.#stop.signal])
    using limit = deadline(this.#components.clock, FEEDER_TIMEOUT_MS, 'fed append', stop)
    return (this.#shelf.get(digest) ?? (await this.#shelf.waitFor(digest, limit.signal))).bytes
  }

  /** A complaint changes only how the one who makes it is fed. */
  #onUnfed(row: Row, from: string): Uint8Array {
    const { clock, siteOf } = this.#components
    const [append, feeder] = [this.#shelf.get(row.text()), row.text()]
    const nowMs = clock.monotonicMs()
    for (const [pair, untilMs] of this.#shunned) if (untilMs <= nowMs) this.#shunned.delete(pair)
    if (siteOf(feeder) !== undefined) this.#shunned.set(`${from} ${feeder}`, nowMs + SHUN_MS)
    if (append === undefined) throw new SwarmError('NOT_FOUND', 'fed append: is no longer kept')
    return append.bytes
  }
}

/** Which append is wanted, and who has it. */
interface Source {
  readonly digest: string
  readonly feeder: string
  readonly leader: string
}

/** @throws INVALID_ARGUMENT */
function appendIn(bytes: Uint8Array): AppendRequest {
  const [message] = decodeMessages(bytes)
  if (message?.type === 'app') return message
  throw new SwarmError('INVALID_ARGUMENT', 'fed append: is another kind of message')
}
