/**
 * The simulated network. Each direction between two nodes is a link with its own random number
 * generator. Frames can be lost, duplicated, delayed or reordered, held in a clogged link, or
 * dropped because the link's queue is full. Partitions block links, which also loses the frames in
 * flight. Modelled on TigerBeetle's `packet_simulator.zig`.
 */
import type { Message } from '../../../core/message.ts'
import { decodeMessages, encodeMessages } from '../../../runtime/wire/codec.ts'
import type { ServerId, SnapshotTransfer } from '../../../runtime/interfaces.ts'
import { Rng } from '../rng.ts'
import type { EventLoop } from './event-loop.ts'
import { streamSnapshot } from './snapshot-stream.ts'
import type { Host } from '../event.ts'
import type { Endpoint } from './endpoint.ts'

/** How the network behaves. */
export interface NetworkProfile {
  minDelayMs: number
  meanDelayMs: number
  loss: number
  duplication: number
  /** Whether frames of one link may overtake each other. */
  reorders: boolean
  /** Maximum frames in flight on one link. Further frames are dropped. */
  capacity: number
  /** Probability that a peer sees the connection close when a process exits. */
  disconnectNotificationProbability: number
  /** Probability that a frame is delivered again much later. Defaults to 0. */
  stragglerProbability?: number
  /** Maximum delay of such a late duplicate. */
  stragglerDelayMs?: number
}

/** A period of heavy packet loss. */
interface PacketLoss {
  /** Whether frames sent to this member are affected. */
  readonly affects: (to: ServerId) => boolean
  /** Probability that a frame is lost. */
  readonly loss: number
  /** Whether frames that carry entries never arrive, as on a path that loses all large packets. */
  readonly blackHole: boolean
}

/** Observes every message that is sent or delivered. */
export interface WireObserver {
  onSend(from: ServerId, to: ServerId, message: Message): void
  onDeliver(from: ServerId, to: ServerId, messages: readonly Message[]): void
}

interface Link {
  readonly rng: Rng
  cloggedUntilMs: number
  lastArrivalMs: number
  queued: number
}

interface Frame {
  readonly from: ServerId
  readonly to: ServerId
  readonly frame: Uint8Array
}

/** Time until a broken stream is detected, in multiples of the mean delay. */
const STREAM_TIMEOUT_DELAYS = 20

/** The links between all nodes. */
export class SimNetwork {
  readonly #loop: EventLoop
  readonly #seed: number
  readonly #observer: WireObserver
  readonly #endpoints = new Map<ServerId, Endpoint>()
  readonly #links = new Map<string, Link>()
  #packetLoss: PacketLoss | undefined
  #isBlocked: (from: ServerId, to: ServerId) => boolean = () => false
  profile: NetworkProfile

  constructor(
    components: { readonly loop: EventLoop; readonly observer: WireObserver },
    seed: number,
    profile: NetworkProfile,
  ) {
    this.#loop = components.loop
    this.#observer = components.observer
    this.#seed = seed
    this.profile = profile
  }

  attach(endpoint: Endpoint): void {
    this.#endpoints.set(endpoint.id, endpoint)
  }

  detach(host: Host): void {
    for (const [id, endpoint] of this.#endpoints) {
      if (endpoint.host === host) this.#endpoints.delete(id)
    }
  }

  /** Blocks every link for which `rule` returns true, replacing the previous rule. */
  block(rule: (from: ServerId, to: ServerId) => boolean): void {
    this.#isBlocked = rule
  }

  /** Holds back everything sent on a link until `untilMs`. */
  clog(from: ServerId, to: ServerId, untilMs: number): void {
    this.#link(from, to).cloggedUntilMs = untilMs
  }

  /** Starts a period of heavy loss, or ends it if the argument is `undefined`. */
  setPacketLoss(packetLoss: PacketLoss | undefined): void {
    this.#packetLoss = packetLoss
  }

  unclog(): void {
    for (const link of this.#links.values()) link.cloggedUntilMs = 0
  }

  /** Reports that the process of `id` has exited. Peers may see its connections close. */
  announceExit(id: ServerId): void {
    for (const endpoint of this.#endpoints.values()) {
      if (endpoint.id === id || this.#isBlocked(id, endpoint.id)) continue
      const { rng } = this.#link(id, endpoint.id)
      if (!rng.chance(this.profile.disconnectNotificationProbability)) continue
      this.#loop.after(this.#delayMs(rng), 'network', {
        host: endpoint.host,
        run: () => endpoint.handler.onUnreachable(id, 'closed'),
      })
    }
  }

  /**
   * Breaks the connection between two running nodes. On a blocked or clogged link the close is not
   * delivered, so the peer sees a timeout instead.
   */
  reset(a: ServerId, b: ServerId): void {
    for (const [from, to] of [
      [a, b],
      [b, a],
    ] as const) {
      const endpoint = this.#endpoints.get(to)
      if (endpoint === undefined) continue
      const isSilent =
        this.#isBlocked(from, to) || this.#link(from, to).cloggedUntilMs > this.#loop.nowMs
      const reason = isSilent ? 'timeout' : 'closed'
      const run = (): void => endpoint.handler.onUnreachable(from, reason)
      this.#loop.after(0, 'network', { host: endpoint.host, run })
    }
  }

  send(from: ServerId, to: ServerId, messages: readonly Message[]): void {
    for (const message of messages) this.#observer.onSend(from, to, message)
    const link = this.#link(from, to)
    const { rng } = link
    const { loss, duplication, capacity } = this.profile
    if (rng.chance(loss) || link.queued >= capacity || this.#isBlocked(from, to)) return
    const frame = encodeMessages(messages)
    if (this.#isDropped(rng, to, messages)) return
    const copies = rng.chance(duplication) ? 2 : 1
    for (let copy = 0; copy < copies; copy += 1) this.#transmit(link, { from, to, frame })
    const { stragglerProbability = 0, stragglerDelayMs = 0 } = this.profile
    if (!rng.chance(stragglerProbability)) return
    this.#loop.after(rng.between(0, stragglerDelayMs), 'network', {
      run: () => this.#arrive({ from, to, frame }),
    })
  }

  #isDropped(rng: Rng, to: ServerId, messages: readonly Message[]): boolean {
    if (this.#packetLoss?.affects(to) !== true) return false
    const { loss, blackHole } = this.#packetLoss
    return (blackHole && messages.some(hasEntries)) || rng.chance(loss)
  }

  /** Streams a snapshot. If the stream breaks, both ends see an error. */
  sendSnapshot(
    from: Endpoint,
    to: ServerId,
    content: { readonly transfer: SnapshotTransfer; readonly signal: AbortSignal },
  ): Promise<void> {
    this.#observer.onSend(from.id, to, content.transfer.message)
    return streamSnapshot(this.#loop, content, {
      from,
      to: this.#endpoints.get(to),
      isBlocked: () => this.#isBlocked(from.id, to) || this.#isBlocked(to, from.id),
      shouldBreak: () => this.#link(from.id, to).rng.chance(this.profile.loss / 2),
      shouldDuplicate: () => this.#link(from.id, to).rng.chance(this.profile.duplication),
      delayMs: () => this.#delayMs(this.#link(from.id, to).rng),
      timeoutMs: STREAM_TIMEOUT_DELAYS * this.profile.meanDelayMs + 1,
      stragglerDelayMs: this.profile.stragglerDelayMs ?? 0,
    })
  }

  #transmit(link: Link, frame: Frame): void {
    let arrivalMs = this.#loop.nowMs + this.#delayMs(link.rng)
    arrivalMs = Math.max(arrivalMs, link.cloggedUntilMs)
    if (!this.profile.reorders) arrivalMs = Math.max(arrivalMs, link.lastArrivalMs)
    link.lastArrivalMs = Math.max(link.lastArrivalMs, arrivalMs)
    link.queued += 1
    this.#loop.after(arrivalMs - this.#loop.nowMs, 'network', {
      run: () => {
        link.queued -= 1
        this.#arrive(frame)
      },
    })
  }

  #arrive(frame: Frame): void {
    const endpoint = this.#endpoints.get(frame.to)
    if (endpoint !== undefined && !this.#isBlocked(frame.from, frame.to))
      this.#deliver(endpoint, frame)
  }

  /** Delivers a frame once the process is no longer busy. */
  #deliver(endpoint: Endpoint, arrived: Frame): void {
    const { host, handler } = endpoint
    if (host.busyUntilMs > this.#loop.nowMs) {
      this.#loop.after(0, 'network', { host, run: () => this.#deliver(endpoint, arrived) })
      return
    }
    this.#loop.currentHost = host
    const messages = decodeMessages(arrived.frame)
    this.#observer.onDeliver(arrived.from, arrived.to, messages)
    for (const message of messages) handler.onMessage(arrived.from, message)
  }

  #delayMs(rng: Rng): number {
    return this.profile.minDelayMs + rng.exponential(this.profile.meanDelayMs)
  }

  #link(from: ServerId, to: ServerId): Link {
    const name = `${from}>${to}`
    const existing = this.#links.get(name)
    if (existing !== undefined) return existing
    const rng = new Rng(this.#seed, name)
    const link = { rng, cloggedUntilMs: 0, lastArrivalMs: 0, queued: 0 }
    this.#links.set(name, link)
    return link
  }
}

function hasEntries(message: Message): boolean {
  return message.type === 'app' && message.entries.length > 0
}
