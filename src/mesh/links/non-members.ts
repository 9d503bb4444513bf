/**
 * Connections of non-members. They exist for the join protocol only, so they are few and short, and
 * may have few streams: a stream can make this process hold a window of 256 KiB that nobody
 * reads, and libp2p's own limit on streams is the same for members and strangers. Who comes from
 * many places at once shares these with those who come from one: nobody keeps the others out.
 */
import type { Connection, MultiaddrConnection } from '@libp2p/interface'
import type { Clock, Timer } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { sourceOf } from '../addresses.ts'

/**
 * Strangers connected at the same time. One more takes the place of the oldest from the source that
 * has most, unless its own has as many.
 */
export const STRANGERS_MAX = 64
/** Handshakes under way from one source; the host has room for four such. */
export const HANDSHAKES_PER_SOURCE_MAX = 64
/** One to join, one in negotiation, and room for streams that are just being closed. */
export const STRANGER_STREAMS_MAX = 6
/** How often a stranger is looked at. */
export const STRANGER_CHECK_MS = 250
/** A stranger without a stream by then is cut. */
export const STRANGER_IDLE_MS = 5_000
/** Longer than any join takes; a stranger that is still one by then is cut. */
export const STRANGER_MAX_MS = 60_000

/** What becomes a connection when its handshake is done. */
type Wire = Pick<MultiaddrConnection, 'remoteAddr' | 'addEventListener'>

/** Tells members from strangers. */
export interface Membership {
  isMember(peerId: string): boolean
}

interface Stranger {
  readonly connection: Connection
  readonly source: string
  /** Of the next look. */
  timer: Timer | undefined
}

/** The strangers of one host. */
export class Strangers {
  readonly #clock: Clock
  readonly #membership: Membership
  /** By connection id, oldest first. */
  readonly #strangers = new Map<string, Stranger>()

  constructor(clock: Clock, membership: Membership) {
    this.#clock = clock
    this.#membership = membership
  }

  /** Whether one more from `source` is let in, if need be in the place of another. */
  admits(source: string): boolean {
    if (this.#strangers.size < STRANGERS_MAX) return true
    const bySource = Map.groupBy(this.#strangers.values(), (stranger) => stranger.source)
    const [most] = [...bySource.values()].toSorted((a, b) => b.length - a.length)
    const oldest = most?.[0]
    if (oldest === undefined || most === undefined) return false
    if (most.length <= (bySource.get(source)?.length ?? 0) + 1) return false
    this.closed(oldest.connection)
    cut(oldest.connection, 'others wait for its place')
    return true
  }

  opened(connection: Connection): void {
    if (connection.direction === 'outbound' || this.#isMember(connection)) return
    const source = sourceOf(connection.remoteAddr.toString())
    const stranger: Stranger = { connection, source, timer: undefined }
    this.#strangers.set(connection.id, stranger)
    this.#watch(stranger, this.#clock.monotonicMs())
  }

  closed(connection: Connection): void {
    this.#strangers.get(connection.id)?.timer?.cancel()
    this.#strangers.delete(connection.id)
  }

  #watch(stranger: Stranger, sinceMs: number): void {
    const { connection } = stranger
    stranger.timer = this.#clock.after(STRANGER_CHECK_MS, () => {
      const isMember = this.#isMember(connection)
      const reason = isMember ? undefined : excess(connection, this.#clock.monotonicMs() - sinceMs)
      if (isMember || reason !== undefined) this.#strangers.delete(connection.id)
      else this.#watch(stranger, sinceMs)
      if (reason !== undefined) cut(connection, reason)
    })
  }

  #isMember(connection: Connection): boolean {
    return this.#membership.isMember(connection.remotePeer.toString())
  }
}

function cut(connection: Connection, reason: string): void {
  connection.abort(new SwarmError('PERMISSION_DENIED', `stranger: ${reason}`))
}

/** Handshakes under way, by source: a wire that says nothing has its place for seconds. */
export class Handshakes {
  readonly #wires = new Map<string, Set<Wire>>()

  /** Whether there is room for one more, which is counted until `end` or its close. */
  begin(wire: Wire): boolean {
    const source = sourceOf(wire.remoteAddr.toString())
    const wires = this.#wires.get(source) ?? new Set()
    if (source !== '' && wires.size >= HANDSHAKES_PER_SOURCE_MAX) return false
    this.#wires.set(source, wires.add(wire))
    wire.addEventListener('close', () => this.end(wire), { once: true })
    return true
  }

  /** The key at the other end is proven. */
  end(wire: Wire): void {
    const source = sourceOf(wire.remoteAddr.toString())
    const wires = this.#wires.get(source)
    wires?.delete(wire)
    if (wires?.size === 0) this.#wires.delete(source)
  }
}

/** Why a stranger is cut now. */
function excess(connection: Connection, ageMs: number): string | undefined {
  const { length } = connection.streams
  if (length > STRANGER_STREAMS_MAX) return `has ${length} streams open`
  if (length === 0 && ageMs >= STRANGER_IDLE_MS) return 'opened no stream'
  return ageMs >= STRANGER_MAX_MS ? 'stayed too long' : undefined
}
