/**
 * Tracks which members are linked to each other, as announced by this node's neighbours. Whenever
 * its links change, a node sends its neighbours the shorter of two lists: the members to which it
 * has no direct link, or the members to which it has one. In a full mesh the list is empty, and one
 * dead node among a thousand adds just one ID to each announcement.
 *
 * In a sparse mesh, announcements also tell workers which members are alive (`topology/`). They
 * then list relayed links too, and are sent over those links as well.
 *
 * An announcement stays valid for as long as the session with its sender lasts. That session's
 * liveness is checked several times a second. An announcement is only a hint: if it is wrong, a
 * dial or a tunnel just fails with an error.
 */
import { crc32 } from 'node:zlib'
import * as z from 'zod'
import type { Timer } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { ignored, meshMethod, type RequestOf } from '../../base/mesh-method.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** A member with a session. */
export interface Neighbour {
  readonly nodeId: string
  /** A new session gets the announcement again, since the member may have dropped it. */
  readonly sessionId: string
  readonly rttMs: number | undefined
  /** The member that relays the session. Undefined if it is direct. */
  readonly via?: string | undefined
  /**
   * A member that is suspected of having failed receives announcements but is not listed in them.
   */
  readonly isSuspected?: boolean
}

/** Changes within this time are combined. Only the first lost link is announced at once. */
const ANNOUNCE_COALESCE_MS = 50
/**
 * Unless a link was lost, each recipient of an announcement delays the next one by this much. This
 * bounds the share of a manager's time that announcements take while hundreds of nodes connect.
 */
const ANNOUNCE_GAP_PER_NEIGHBOUR_MS = 5
/** A new member usually connects within this time, so that one announcement covers both changes. */
const NEW_MEMBER_WAIT_MS = 2_000
/** Delay before a failed announcement is resent. */
const ANNOUNCE_RETRY_MS = 2_000
/** Maximum number of IDs in one announcement. A node with more links omits the rest. */
export const ANNOUNCED_IDS_MAX = 2_048

export const LINKS_METHOD = meshMethod({
  name: 'mesh.links',
  callers: 'members',
  request: () =>
    z.object({
      epoch: z.string(),
      sequence: z.int().nonnegative(),
      /** The sender is linked either to `only` the members in `ids`, or to all but those. */
      kind: z.enum(['only', 'allBut']),
      ids: z.array(z.string()).max(ANNOUNCED_IDS_MAX),
      /** The members that the sender reaches through a relay, each with the first relay. */
      relayed: z
        .array(z.tuple([z.string(), z.string()]))
        .max(ANNOUNCED_IDS_MAX)
        .optional(),
      /** A checksum of the sender's member list. Older releases omit it. */
      checksum: z.int().nonnegative().optional(),
    }),
  response: ignored,
})

type LinksRequest = RequestOf<typeof LINKS_METHOD>

/**
 * Sends one announcement to a neighbour.
 * @throws operational errors
 */
type SendAnnouncement = (nodeId: string, body: LinksRequest) => Promise<unknown>

interface LinkStatesComponents extends ClockAndLog {
  /** Returns the links to announce, whose members also receive the announcements. */
  neighbours(): readonly Neighbour[]
  /** Returns the IDs of all members except this node. It is read again by `membersChanged`. */
  members(): readonly string[]
  readonly send: SendAnnouncement
}

interface Announcement extends Omit<LinksRequest, 'ids' | 'relayed'> {
  readonly ids: ReadonlySet<string>
  readonly relayed: ReadonlyMap<string, string>
}

const NONE_RELAYED: ReadonlyMap<string, string> = new Map()

/** Sends this node's announcements and stores those of its neighbours. */
export class LinkStates {
  readonly #components: LinkStatesComponents
  /** Identifies this node's current run, and changes when it restarts. */
  readonly #epoch: string
  readonly #nodeId: string
  readonly #announcements = new Map<string, Announcement>()
  /** The other members, and a checksum that is the same on all nodes with the same member list. */
  #members = { ids: new Set<string>(), checksum: 0 }
  /**
   * For each neighbour, the members that it is known to have heard of. `allBut` says nothing about
   * a member that joined later.
   */
  readonly #covered = new Map<string, ReadonlySet<string>>()
  /** The last announcement sent to each neighbour, and the session that it was sent on. */
  readonly #lastSent = new Map<string, { readonly sessionId: string; readonly sequence: number }>()
  #sequence = 0
  #announced = ''
  /** The members that the last announcement listed as linked. */
  #listed: ReadonlySet<string> = new Set()
  #announcedMs = Number.NEGATIVE_INFINITY
  /** The minimum time from the last announcement to one that reports no lost link. */
  #gapMs = 0
  #next: { readonly timer: Timer; readonly dueMs: number } | undefined
  #closed = false

  constructor(
    self: { readonly nodeId: string; readonly incarnation: string },
    components: LinkStatesComponents,
  ) {
    this.#epoch = self.incarnation
    this.#nodeId = self.nodeId
    this.#components = components
  }

  /** Call when the members may have changed. */
  membersChanged(): void {
    const ids = this.#components.members()
    const checksum = ids.reduce((sum, id) => sum + crc32(id), crc32(this.#nodeId))
    if (checksum === this.#members.checksum) return
    this.#members = { ids: new Set(ids), checksum }
    for (const [nodeId, announcement] of this.#announcements) this.#cover(nodeId, announcement)
    this.#schedule(NEW_MEMBER_WAIT_MS)
  }

  /** Call when links have changed. */
  changed(): void {
    const all = this.#components.neighbours()
    const neighbours = idsOf(all)
    for (const byNeighbour of [this.#announcements, this.#covered, this.#lastSent]) {
      for (const id of byNeighbour.keys()) if (!neighbours.has(id)) byNeighbour.delete(id)
    }
    const isUrgent = !this.#listed.isSubsetOf(idsOf(all.filter(isListed)))
    const sinceMs = this.#components.clock.monotonicMs() - this.#announcedMs
    if (isUrgent) this.#schedule(Math.max(0, ANNOUNCE_COALESCE_MS - sinceMs))
    else this.#schedule(Math.max(ANNOUNCE_COALESCE_MS, this.#gapMs - sinceMs))
  }

  /** Records an announcement. Returns false if a newer one has already arrived. */
  record(nodeId: string, body: LinksRequest): boolean {
    const announcement = { ...body, ids: new Set(body.ids), relayed: new Map(body.relayed) }
    const previous = this.#announcements.get(nodeId)
    const stale =
      previous?.epoch === announcement.epoch && previous.sequence >= announcement.sequence
    if (stale) return false
    this.#announcements.set(nodeId, announcement)
    this.#cover(nodeId, announcement)
    return true
  }

  /** Whether `neighbour` has announced a direct link to `target`. */
  claims(neighbour: string, target: string): boolean {
    const announcement = this.#announcements.get(neighbour)
    if (announcement === undefined || neighbour === target) return false
    if (announcement.kind === 'only') return announcement.ids.has(target)
    return !announcement.ids.has(target) && this.#covered.get(neighbour)?.has(target) === true
  }

  /** Returns the members that `neighbour` reaches through a relay, each with the first relay. */
  relayedBy(neighbour: string): ReadonlyMap<string, string> {
    return this.#announcements.get(neighbour)?.relayed ?? NONE_RELAYED
  }

  /** Whether any neighbour has announced a link to `target`, direct or relayed. */
  isAnnounced(target: string): boolean {
    return this.#announcements
      .entries()
      .some(([neighbour, { relayed }]) => this.claims(neighbour, target) || relayed.has(target))
  }

  /** Returns how many direct links `neighbour` has announced, out of `possible`. */
  linkCountOf(neighbour: string, possible: number): number {
    const { kind = 'only', ids } = this.#announcements.get(neighbour) ?? {}
    const count = ids?.size ?? 0
    return kind === 'only' ? count : possible - count
  }

  close(): void {
    this.#closed = true
    this.#next?.timer.cancel()
  }

  #cover(nodeId: string, { checksum = this.#members.checksum }: Announcement): void {
    if (checksum !== this.#members.checksum && this.#covered.has(nodeId)) return
    this.#covered.set(nodeId, this.#members.ids)
  }

  #schedule(delayMs: number): void {
    const { clock } = this.#components
    const dueMs = clock.monotonicMs() + delayMs
    if (this.#closed || dueMs >= (this.#next?.dueMs ?? Infinity)) return
    this.#next?.timer.cancel()
    this.#next = { dueMs, timer: clock.after(delayMs, () => this.#announce()) }
  }

  #announce(): void {
    this.#next = undefined
    const neighbours = this.#components.neighbours()
    const listed = neighbours.filter(isListed)
    this.#listed = idsOf(listed)
    const links = this.#describe(listed)
    const content = JSON.stringify(links)
    if (content !== this.#announced) this.#sequence += 1
    this.#announced = content
    const body = { epoch: this.#epoch, sequence: this.#sequence, ...links }
    this.#announcedMs = this.#components.clock.monotonicMs()
    this.#gapMs = 0
    for (const { nodeId, sessionId } of neighbours) {
      const lastSent = this.#lastSent.get(nodeId)
      if (lastSent?.sequence === this.#sequence && lastSent.sessionId === sessionId) continue
      this.#lastSent.set(nodeId, { sessionId, sequence: this.#sequence })
      this.#gapMs += ANNOUNCE_GAP_PER_NEIGHBOUR_MS
      // This promise settles by the request's deadline and handles every operational error.
      void this.#send(nodeId, body)
    }
  }

  async #send(id: string, body: LinksRequest): Promise<void> {
    try {
      await this.#components.send(id, body)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#components.log.debug({ peer: id, err: error }, 'could not announce links')
      // A neighbour on an older release will never support the method. Any other failure is
      // retried.
      if (error.code === 'UNIMPLEMENTED' || this.#lastSent.get(id)?.sequence !== body.sequence)
        return
      this.#lastSent.delete(id)
      this.#schedule(ANNOUNCE_RETRY_MS)
    }
  }

  #describe(listed: readonly Neighbour[]): Omit<LinksRequest, 'epoch' | 'sequence'> {
    const direct = idsOf(listed.filter(({ via }) => via === undefined))
    const missing = [...this.#members.ids.difference(direct)]
    const links: Pick<LinksRequest, 'kind' | 'ids' | 'checksum'> =
      missing.length <= direct.size
        ? { kind: 'allBut', ids: missing.toSorted(), checksum: this.#members.checksum }
        : { kind: 'only', ids: [...direct].toSorted().slice(0, ANNOUNCED_IDS_MAX) }
    const relayed = listed.flatMap(({ nodeId, via }) =>
      via === undefined ? [] : [[nodeId, via] as const],
    )
    return relayed.length === 0 ? links : { ...links, relayed: relayed.slice(0, ANNOUNCED_IDS_MAX) }
  }
}

function idsOf(neighbours: readonly Neighbour[]): ReadonlySet<string> {
  return new Set(neighbours.map(({ nodeId }) => nodeId))
}

function isListed({ isSuspected = false }: Neighbour): boolean {
  return !isSuspected
}
