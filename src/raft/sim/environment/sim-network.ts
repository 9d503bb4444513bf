/**
 * The simulated network. Each direction between two nodes is a link with its own random number
 * generator. Frames can be lost, duplicated, delayed or reordered, held in a clogged link, or
 * dropped because the link's queue is full. Partitions block links, which also loses the frames in
 * flight. Modelled on TigerBeetle's `packet_simulator.zig`.
 */
import type { Message } from '../../core/message.ts'
import { decodeMessages, encodeMessages } from '../../runtime/wire/codec.ts'
import type { ServerId, SnapshotTransfer } from '../../runtime/ports.ts'
import { Dice } from '../dice.ts'
import type { EventLoop } from './event-loop.ts'
import { streamSnapshot } from './snapshot-stream.ts'
import type { Host } from '../event.ts'
import type { Station } from './station.ts'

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
  closeNotice: number
  /** Probability that a frame is delivered again much later. Defaults to 0. */
  straggling?: number
  /** Maximum delay of such a late duplicate. */
  stragglesMs?: number
}

/** A period of heavy packet loss. */
interface Storm {
  /** Whether frames sent to this member are affected. */
  readonly hits: (to: ServerId) => boolean
  /** Probability that a frame is lost. */
  readonly loss: number
  /** Frames with entries never arrive, as on a path that loses all large packets. */
  readonly blackHole: boolean
}

/** Observes every message that is sent or delivered. */
export interface WireWatch {
  onSend(from: ServerId, to: ServerId, message: Message): void
  onDeliver(from: ServerId, to: ServerId, messages: readonly Message[]): void
}

interface Link {
  readonly dice: Dice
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
  readonly #watch: WireWatch
  readonly #stations = new Map<ServerId, Station>()
  readonly #links = new Map<string, Link>()
  #storm: Storm | undefined
  #isBlocked: (from: ServerId, to: ServerId) => boolean = () => false
  profile: NetworkProfile

  constructor(
    components: { readonly loop: EventLoop; readonly watch: WireWatch },
    seed: number,
    profile: NetworkProfile,
  ) {
    this.#loop = components.loop
    this.#watch = components.watch
    this.#seed = seed
    this.profile = profile
  }

  attach(station: Station): void {
    this.#stations.set(station.id, station)
  }

  detach(host: Host): void {
    for (const [id, station] of this.#stations) {
      if (station.host === host) this.#stations.delete(id)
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
  setStorm(storm: Storm | undefined): void {
    this.#storm = storm
  }

  unclog(): void {
    for (const link of this.#links.values()) link.cloggedUntilMs = 0
  }

  /** Reports that the process of `id` has exited. Peers may see its connections close. */
  announceExit(id: ServerId): void {
    for (const station of this.#stations.values()) {
      if (station.id === id || this.#isBlocked(id, station.id)) continue
      const { dice } = this.#link(id, station.id)
      if (!dice.chance(this.profile.closeNotice)) continue
      this.#loop.after(this.#delayMs(dice), 'network', {
        host: station.host,
        run: () => station.handler.onUnreachable(id, 'closed'),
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
      const station = this.#stations.get(to)
      if (station === undefined) continue
      const isSilent =
        this.#isBlocked(from, to) || this.#link(from, to).cloggedUntilMs > this.#loop.nowMs
      const reason = isSilent ? 'timeout' : 'closed'
      const run = (): void => station.handler.onUnreachable(from, reason)
      this.#loop.after(0, 'network', { host: station.host, run })
    }
  }

  send(from: ServerId, to: ServerId, messages: readonly Message[]): void {
    for (const message of messages) this.#watch.onSend(from, to, message)
    const link = this.#link(from, to)
    const { dice } = link
    const { loss, duplication, capacity } = this.profile
    if (dice.chance(loss) || link.queued >= capacity || this.#isBlocked(from, to)) return
    const frame = encodeMessages(messages)
    if (this.#isLostInStorm(dice, to, messages)) return
    const copies = dice.chance(duplication) ? 2 : 1
    for (let copy = 0; copy < copies; copy += 1) this.#transmit(link, { from, to, frame })
    const { straggling = 0, stragglesMs = 0 } = this.profile
    if (!dice.chance(straggling)) return
    this.#loop.after(dice.between(0, stragglesMs), 'network', {
      run: () => this.#arrive({ from, to, frame }),
    })
  }

  #isLostInStorm(dice: Dice, to: ServerId, messages: readonly Message[]): boolean {
    if (this.#storm?.hits(to) !== true) return false
    const { loss, blackHole } = this.#storm
    return (blackHole && messages.some(hasEntries)) || dice.chance(loss)
  }

  /** Streams a snapshot. If the stream breaks, both ends see an error. */
  sendSnapshot(
    from: Station,
    to: ServerId,
    content: { readonly transfer: SnapshotTransfer; readonly signal: AbortSignal },
  ): Promise<void> {
    this.#watch.onSend(from.id, to, content.transfer.message)
    return streamSnapshot(this.#loop, content, {
      from,
      to: this.#stations.get(to),
      isBlocked: () => this.#isBlocked(from.id, to) || this.#isBlocked(to, from.id),
      breaks: () => this.#link(from.id, to).dice.chance(this.profile.loss / 2),
      repeats: () => this.#link(from.id, to).dice.chance(this.profile.duplication),
      delayMs: () => this.#delayMs(this.#link(from.id, to).dice),
      timeoutMs: STREAM_TIMEOUT_DELAYS * this.profile.meanDelayMs + 1,
      stragglesMs: this.profile.stragglesMs ?? 0,
    })
  }

  #transmit(link: Link, frame: Frame): void {
    let arrivalMs = this.#loop.nowMs + this.#delayMs(link.dice)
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
    const station = this.#stations.get(frame.to)
    if (station !== undefined && !this.#isBlocked(frame.from, frame.to))
      this.#deliver(station, frame)
  }

  /** Delivers a frame once the process is no longer busy. */
  #deliver(station: Station, arrived: Frame): void {
    const { host, handler } = station
    if (host.busyUntilMs > this.#loop.nowMs) {
      this.#loop.after(0, 'network', { host, run: () => this.#deliver(station, arrived) })
      return
    }
    this.#loop.touched = host
    const messages = decodeMessages(arrived.frame)
    this.#watch.onDeliver(arrived.from, arrived.to, messages)
    for (const message of messages) handler.onMessage(arrived.from, message)
  }

  #delayMs(dice: Dice): number {
    return this.profile.minDelayMs + dice.exponential(this.profile.meanDelayMs)
  }

  #link(from: ServerId, to: ServerId): Link {
    const name = `${from}>${to}`
    const known = this.#links.get(name)
    if (known !== undefined) return known
    const dice = new Dice(this.#seed, name)
    const link = { dice, cloggedUntilMs: 0, lastArrivalMs: 0, queued: 0 }
    this.#links.set(name, link)
    return link
  }
}

function hasEntries(message: Message): boolean {
  return message.type === 'app' && message.entries.length > 0
}
