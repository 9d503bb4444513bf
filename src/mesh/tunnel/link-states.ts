/**
 * Tracks which members are linked to each other, as announced by this node's neighbours. Whenever
 * its links change, a node sends its neighbours the shorter of two lists: the members to which it
 * has no direct link, or the members to which it has one. In a full mesh the list is empty, and one
 * dead node among a thousand adds just one ID to each announcement.
 *
 * An announcement stays valid for as long as the direct session with its sender lasts. That
 * session's liveness is checked several times a second. An announcement is only a hint: if it is
 * wrong, a tunnel just fails with an error.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { asFields, integerField, stringField } from '../streams/control-message.ts'

/** A member with a direct session. */
export interface Neighbour {
  readonly nodeId: string
  /** Identifies the member's current run, and changes when it restarts. */
  readonly incarnation: string
  readonly rttMs: number | undefined
}

/** Changes within this time are combined into one announcement. */
const ANNOUNCE_COALESCE_MS = 50
/** Delay before a failed announcement is resent. */
const ANNOUNCE_RETRY_MS = 2_000
/** Maximum number of IDs in one announcement. A node with more links omits the rest. */
export const ANNOUNCED_IDS_MAX = 2_048

/**
 * Sends one announcement to a neighbour.
 * @throws operational errors
 */
type SendAnnouncement = (nodeId: string, body: unknown) => Promise<unknown>

interface LinkStatesComponents {
  readonly clock: Clock
  readonly log: Logger
  /** Returns the members that currently have a direct session. */
  neighbours(): readonly Pick<Neighbour, 'nodeId' | 'incarnation'>[]
  /** Returns the IDs of all members except this node. */
  members(): readonly string[]
  readonly send: SendAnnouncement
}

interface Announcement {
  readonly epoch: string
  readonly sequence: number
  /**
   * `only` means that the sender is linked to exactly the members in `ids`, and `allBut` that it is
   * linked to all members except those.
   */
  readonly kind: 'only' | 'allBut'
  readonly ids: ReadonlySet<string>
}

/** Sends this node's announcements and stores those of its neighbours. */
export class LinkStates {
  readonly #components: LinkStatesComponents
  /** Identifies this node's current run, and changes when it restarts. */
  readonly #epoch: string
  readonly #announcements = new Map<string, Announcement>()
  /** The last announcement sent to each neighbour, and the incarnation that it was sent to. */
  readonly #lastSent = new Map<
    string,
    { readonly incarnation: string; readonly sequence: number }
  >()
  #sequence = 0
  #announced = ''
  #timer: Timer | undefined
  #closed = false

  constructor(epoch: string, components: LinkStatesComponents) {
    this.#epoch = epoch
    this.#components = components
  }

  /** Call when links or members have changed. */
  changed(): void {
    const neighbours = this.#neighbourIds()
    for (const id of this.#announcements.keys())
      if (!neighbours.has(id)) this.#announcements.delete(id)
    for (const id of this.#lastSent.keys()) if (!neighbours.has(id)) this.#lastSent.delete(id)
    this.#schedule(ANNOUNCE_COALESCE_MS)
  }

  /**
   * Records an announcement. Returns false if a newer one has already arrived.
   * @throws INVALID_ARGUMENT
   */
  record(nodeId: string, body: unknown): boolean {
    const announcement = decodeAnnouncement(body)
    const previous = this.#announcements.get(nodeId)
    const stale =
      previous?.epoch === announcement.epoch && previous.sequence >= announcement.sequence
    if (!stale) this.#announcements.set(nodeId, announcement)
    return !stale
  }

  /** Whether `neighbour` has announced a direct link to `target`. */
  claims(neighbour: string, target: string): boolean {
    const announcement = this.#announcements.get(neighbour)
    if (announcement === undefined || neighbour === target) return false
    return announcement.ids.has(target) === (announcement.kind === 'only')
  }

  close(): void {
    this.#closed = true
    this.#timer?.cancel()
  }

  #schedule(delayMs: number): void {
    if (this.#closed) return
    this.#timer ??= this.#components.clock.after(delayMs, () => {
      this.#timer = undefined
      this.#announce()
    })
  }

  #announce(): void {
    const links = this.#localLinks()
    const content = JSON.stringify(links)
    if (content !== this.#announced) this.#sequence += 1
    this.#announced = content
    const body = { epoch: this.#epoch, sequence: this.#sequence, ...links }
    for (const { nodeId, incarnation } of this.#components.neighbours()) {
      const lastSent = this.#lastSent.get(nodeId)
      if (lastSent?.sequence === this.#sequence && lastSent.incarnation === incarnation) continue
      this.#lastSent.set(nodeId, { incarnation, sequence: this.#sequence })
      // This promise settles by the request's deadline and handles every operational error.
      void this.#send(nodeId, body)
    }
  }

  async #send(id: string, body: { readonly sequence: number }): Promise<void> {
    try {
      await this.#components.send(id, body)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#components.log.debug({ peer: id, err: errorText(error) }, 'could not announce links')
      // A neighbour on an older release will never support the method. Any other failure is
      // retried.
      if (error.code === 'UNIMPLEMENTED' || this.#lastSent.get(id)?.sequence !== body.sequence)
        return
      this.#lastSent.delete(id)
      this.#schedule(ANNOUNCE_RETRY_MS)
    }
  }

  #neighbourIds(): ReadonlySet<string> {
    return new Set(this.#components.neighbours().map(({ nodeId }) => nodeId))
  }

  #localLinks(): { readonly kind: Announcement['kind']; readonly ids: readonly string[] } {
    const linked = this.#neighbourIds()
    const missing = this.#components.members().filter((id) => !linked.has(id))
    if (missing.length <= linked.size) return { kind: 'allBut', ids: missing.toSorted() }
    return { kind: 'only', ids: [...linked].toSorted().slice(0, ANNOUNCED_IDS_MAX) }
  }
}

function decodeAnnouncement(body: unknown): Announcement {
  const fields = asFields(body)
  const { kind, ids } = fields
  if (kind !== 'only' && kind !== 'allBut') {
    throw new SwarmError('INVALID_ARGUMENT', 'announcement: unknown kind')
  }
  if (!Array.isArray(ids) || ids.length > ANNOUNCED_IDS_MAX) {
    throw new SwarmError('INVALID_ARGUMENT', 'announcement: the node list is malformed or too long')
  }
  const nodeIds = new Set<string>()
  for (const id of ids) if (typeof id === 'string') nodeIds.add(id)
  return {
    epoch: stringField(fields, 'epoch'),
    sequence: integerField(fields, 'sequence'),
    kind,
    ids: nodeIds,
  }
}
