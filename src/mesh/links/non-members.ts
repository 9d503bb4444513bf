/**
 * Limits the connections of non-members. Such connections exist only to join or log in, so
 * their number, lifetime and stream count are capped: each stream can make this process buffer an
 * unread window of 256 KiB, and libp2p's own stream limit is the same for members and non-members.
 * Slots are shared fairly between source addresses, so that no source can lock the others out.
 */
import type { Connection, MultiaddrConnection } from '@libp2p/interface'
import type { Clock, Timer } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { rateLimitKey } from '../addresses.ts'

/**
 * Maximum number of connected non-members. At the limit, a new connection evicts the oldest
 * connection of the source that has the most, unless the new connection's source would then have as
 * many.
 */
export const NON_MEMBERS_MAX = 64
/**
 * Maximum number of concurrent handshakes from one source. The host allows four times this in
 * total.
 */
export const HANDSHAKES_PER_SOURCE_MAX = 64
/**
 * Maximum streams per non-member: one to join, one being negotiated, and slack for closing streams.
 */
export const NON_MEMBER_STREAMS_MAX = 6
/** Interval between checks of a non-member's connection. */
export const NON_MEMBER_CHECK_MS = 250
/** A non-member that has no stream after this long is disconnected. */
export const NON_MEMBER_IDLE_TIMEOUT_MS = 5_000
/** A peer that is still not a member after this long is disconnected. No join takes longer. */
export const NON_MEMBER_TIMEOUT_MS = 60_000

/** A raw connection whose handshake has not finished. */
type RawConnection = Pick<MultiaddrConnection, 'remoteAddr' | 'addEventListener'>

/** Distinguishes members from non-members. */
export interface Membership {
  isMember(peerId: string): boolean
}

interface NonMember {
  readonly connection: Connection
  readonly source: string
  /** Timer for the next check. */
  timer: Timer | undefined
}

/** Tracks the non-members connected to one host. */
export class NonMembers {
  readonly #clock: Clock
  readonly #membership: Membership
  /** By connection ID, oldest first. */
  readonly #nonMembers = new Map<string, NonMember>()

  constructor(clock: Clock, membership: Membership) {
    this.#clock = clock
    this.#membership = membership
  }

  /**
   * Whether another connection from `source` is allowed. May evict an existing one to make space.
   */
  tryAdmit(source: string): boolean {
    if (this.#nonMembers.size < NON_MEMBERS_MAX) return true
    const bySource = Map.groupBy(this.#nonMembers.values(), (nonMember) => nonMember.source)
    const [largest] = [...bySource.values()].toSorted((a, b) => b.length - a.length)
    const oldest = largest?.[0]
    if (oldest === undefined || largest === undefined) return false
    if (largest.length <= (bySource.get(source)?.length ?? 0) + 1) return false
    this.onClose(oldest.connection)
    disconnect(oldest.connection, 'evicted for another connection')
    return true
  }

  onOpen(connection: Connection): void {
    if (connection.direction === 'outbound' || this.#isMember(connection)) return
    const source = rateLimitKey(connection.remoteAddr.toString())
    const nonMember: NonMember = { connection, source, timer: undefined }
    this.#nonMembers.set(connection.id, nonMember)
    this.#scheduleCheck(nonMember, this.#clock.monotonicMs())
  }

  onClose(connection: Connection): void {
    this.#nonMembers.get(connection.id)?.timer?.cancel()
    this.#nonMembers.delete(connection.id)
  }

  #scheduleCheck(nonMember: NonMember, sinceMs: number): void {
    const { connection } = nonMember
    nonMember.timer = this.#clock.after(NON_MEMBER_CHECK_MS, () => {
      const isMember = this.#isMember(connection)
      const reason = isMember
        ? undefined
        : disconnectReason(connection, this.#clock.monotonicMs() - sinceMs)
      if (isMember || reason !== undefined) this.#nonMembers.delete(connection.id)
      else this.#scheduleCheck(nonMember, sinceMs)
      if (reason !== undefined) disconnect(connection, reason)
    })
  }

  #isMember(connection: Connection): boolean {
    return this.#membership.isMember(connection.remotePeer.toString())
  }
}

function disconnect(connection: Connection, reason: string): void {
  connection.abort(new SwarmError('PERMISSION_DENIED', `non-member: ${reason}`))
}

/**
 * Counts handshakes in progress by source, because a silent connection holds its slot for seconds.
 */
export class Handshakes {
  readonly #bySource = new Map<string, Set<RawConnection>>()

  /**
   * Counts a handshake until `end` is called or the connection closes. Returns false if the
   * connection's source is at the limit.
   */
  begin(raw: RawConnection): boolean {
    const source = rateLimitKey(raw.remoteAddr.toString())
    const pending = this.#bySource.get(source) ?? new Set()
    if (source !== '' && pending.size >= HANDSHAKES_PER_SOURCE_MAX) return false
    this.#bySource.set(source, pending.add(raw))
    raw.addEventListener('close', () => this.end(raw), { once: true })
    return true
  }

  /** Call once the peer's key is authenticated. */
  end(raw: RawConnection): void {
    const source = rateLimitKey(raw.remoteAddr.toString())
    const pending = this.#bySource.get(source)
    pending?.delete(raw)
    if (pending?.size === 0) this.#bySource.delete(source)
  }
}

/** Returns the reason to disconnect a non-member, if it has exceeded a limit. */
function disconnectReason(connection: Connection, ageMs: number): string | undefined {
  const { length } = connection.streams
  if (length > NON_MEMBER_STREAMS_MAX) return `too many open streams (${length})`
  if (length === 0 && ageMs >= NON_MEMBER_IDLE_TIMEOUT_MS) return 'no stream was opened'
  return ageMs >= NON_MEMBER_TIMEOUT_MS ? 'connection time limit exceeded' : undefined
}
