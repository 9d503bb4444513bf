/**
 * Another member, and the link to it if there is one. A member without a link counts as reachable
 * while a hub has a link to it, and the first request then opens one.
 *
 *   no link ──needed, or the member dials──► link ──both ends agree──► releasing ──► no link
 *
 * Invariants:
 * - A hub's announcement counts only until this node's own link has failed.
 * - Nothing new is sent on a link that is being released, so closing it loses no request. Callers
 *   wait, and then get a new link.
 */
import * as z from 'zod'
import type { Timer } from '../../base/clock.ts'
import { rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Link } from '../links/link.ts'
import type { LossReason, Session } from '../links/session.ts'
import { REQUEST_TIMEOUT_MS, type Member, type PeerState } from '../interfaces.ts'
import { ignored, meshMethod } from '../../base/mesh-method.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Method that asks whether the callee also has no use for the link. The caller then closes it. */
export const RELEASE_METHOD = meshMethod({
  name: 'mesh.release',
  callers: 'members',
  request: ignored,
  response: () => z.boolean(),
})

/**
 * A member counts as unreachable if a new link to it has not come up within this time, or within
 * twice this time if it is busy.
 */
const CONNECT_TIMEOUT_MS = REQUEST_TIMEOUT_MS

export interface PeerComponents extends ClockAndLog {
  /** Returns the heartbeat interval that a link to the member has if it is metered, or else 0. */
  meteredMs(member: Member): number
  /** Creates a link that reports to `peer`. */
  createLink(peer: Peer): Link
  /** The member became reachable or unreachable, or its path changed. */
  onChange(state: PeerState): void
}

export class Peer {
  readonly #components: PeerComponents
  #member: Member
  #link: Link | undefined
  #isPermanent = false
  /** A linked member that has a link to this one. */
  #hub: string | undefined
  /** Whether the link has been down since it last lost a session or took too long to open. */
  #hasFailed = false
  /** Whether this node has asked to release the link, or has agreed to the member's request. */
  #release: 'asked' | 'agreed' | undefined
  /** Limits the time that connecting or releasing may take. */
  #timer: Timer | undefined
  /** Resolves at the next change, for callers that are waiting for a session. */
  #changed: PromiseWithResolvers<void> | undefined
  readonly #joinedMs: number
  #lastUsedMs: number
  #isUnseen = true
  /** When the member last refused to release the link. */
  #refusedMs = Number.NEGATIVE_INFINITY
  /** The state that listeners were last told about. */
  #reported: Pick<PeerState, 'reachable' | 'sinceMs' | 'via'>
  /** The format that the member advertised on an earlier link. */
  #format: number | undefined

  constructor(member: Member, components: PeerComponents, isNewcomer: boolean) {
    this.#member = member
    this.#components = components
    this.#lastUsedMs = components.clock.monotonicMs()
    this.#joinedMs = isNewcomer ? this.#lastUsedMs : Number.NEGATIVE_INFINITY
    this.#reported = { reachable: false, sinceMs: this.#lastUsedMs }
  }

  get member(): Member {
    return this.#member
  }

  get link(): Link | undefined {
    return this.#link
  }

  get isPermanent(): boolean {
    return this.#isPermanent
  }

  /** Whether a hub has a link to the member. */
  get isAnnounced(): boolean {
    return this.#hub !== undefined
  }

  get isReachable(): boolean {
    return this.#link?.session !== undefined || (this.isAnnounced && !this.#hasFailed)
  }

  /** Whether the member's machine accepts connections, but no session with it is up yet. */
  get isAnswering(): boolean {
    return this.#link?.session === undefined && this.#link?.dialler.hasAnswered === true
  }

  /** The time since the member joined, or infinity if this node has known it from the start. */
  get ageMs(): number {
    return this.#components.clock.monotonicMs() - this.#joinedMs
  }

  /** The time since this node last sent something to the member, or saw the link in use. */
  get unusedMs(): number {
    return this.#components.clock.monotonicMs() - this.#lastUsedMs
  }

  get state(): PeerState {
    const link = this.#link
    const isUp = link?.session !== undefined
    const details = link?.details
    return {
      ...details,
      nodeId: this.#member.nodeId,
      reachable: this.isReachable,
      sinceMs: this.#reported.sinceMs,
      isUnseen: this.#isUnseen,
      link: isUp ? 'up' : link === undefined ? 'none' : 'connecting',
      hub: isUp || this.#hasFailed ? undefined : this.#hub,
      format: details?.format ?? this.#format,
      meteredMs: isUp ? (details?.meteredMs ?? 0) : this.#components.meteredMs(this.#member),
    }
  }

  update(member: Member): void {
    this.#member = member
    this.#link?.update(member)
  }

  /** A permanent link is opened immediately and never released. */
  setPermanent(isPermanent: boolean): void {
    if (this.#isPermanent) this.markUsed()
    this.#isPermanent = isPermanent
    if (isPermanent) this.open()
  }

  setHub(hub: string | undefined): void {
    const wasAnnounced = this.isAnnounced
    this.#hub = hub
    if (this.isAnnounced === wasAnnounced) return
    if (this.isAnnounced) this.#link?.dialler.retrySoon()
    this.#report()
  }

  /** Returns the link, which is created if necessary. */
  open(): Link {
    if (this.#link !== undefined) return this.#link
    this.#hasFailed = !this.isReachable
    this.markUsed()
    this.#link = this.#components.createLink(this)
    if (!this.#hasFailed) this.#startTimer(() => this.#onConnectTimeout())
    return this.#link
  }

  /**
   * Returns the link for a stream that the member has opened, or undefined if it was closed.
   * After a release, the member's next connection can overtake the end of the old one, which may
   * have had a slower relay. Both are closed before anything is sent, and the member dials again.
   */
  accept(): Link | undefined {
    if (this.#release !== 'agreed') return this.open()
    this.closeLink('released')
    return undefined
  }

  /** Postpones the release of the link. */
  markUsed(): void {
    this.#lastUsedMs = this.#components.clock.monotonicMs()
  }

  /** The session to send on, or undefined if the caller must use `connect`. */
  get session(): Session | undefined {
    return this.#release === undefined ? this.#link?.session : undefined
  }

  /**
   * Waits for a session, and opens the link if necessary.
   * @throws UNAVAILABLE, or the signal's reason
   */
  async connect(signal: AbortSignal): Promise<Session> {
    for (;;) {
      const { session } = this
      if (session !== undefined) return session
      if (!this.isReachable) throw unreachableError(this.#member.nodeId)
      if (this.#link === undefined) this.open().dialler.dialNow()
      this.#changed ??= Promise.withResolvers()
      await rejectOnAbort(signal, this.#changed.promise)
    }
  }

  /** Closes the link if the member agrees, asking at most once per `retryMs`. Never rejects. */
  async release(retryMs: number): Promise<void> {
    const { clock, log } = this.#components
    const link = this.#link
    if (link?.control === undefined || this.#release !== undefined) return
    if (clock.monotonicMs() - this.#refusedMs < retryMs) return
    this.#release = 'asked'
    const isAgreed = await link.control.request(RELEASE_METHOD, null).catch((error: unknown) => {
      if (!isSwarmError(error)) throw error
      const fields = { peer: this.#member.nodeId, err: error }
      log.debug(fields, 'could not release a link')
      return false
    })
    if (link !== this.#link) return
    if (isAgreed) this.closeLink('released')
    else this.#onRefused()
  }

  #onRefused(): void {
    // The requests may have crossed, and the member then closes the link after all.
    if (this.#release === 'asked') this.#release = undefined
    this.#refusedMs = this.#components.clock.monotonicMs()
    this.#report()
  }

  /** Stops using the link, because the member is about to close it. */
  expectRelease(): void {
    this.#release = 'agreed'
    this.#link?.dialler.stop()
    this.#startTimer(() => this.closeLink('released'))
  }

  /** Closes the link. The member stays reachable if a hub has a link to it. */
  closeLink(cause: string): void {
    const link = this.#link
    if (link === undefined) return
    this.#format = link.details.format ?? this.#format
    this.#link = undefined
    this.#release = undefined
    this.#hasFailed = false
    this.#timer?.cancel()
    link.close(cause)
    if (this.#isPermanent) this.open()
    this.#report()
  }

  /** Closes the link for good. */
  close(cause: string): void {
    this.#isPermanent = false
    this.#hub = undefined
    this.closeLink(cause)
    this.#report()
  }

  /** Handles `LinkEvents.onChange`. Returns true if the member was unreachable until now. */
  onLinkUp(isNews: boolean): boolean {
    const hasReturned = !this.#reported.reachable
    this.#hasFailed = false
    if (this.#release === undefined) this.#timer?.cancel()
    this.#report({ isForced: isNews })
    return hasReturned
  }

  /** Handles the loss of the link's last session. Returns false if that was expected. */
  onLinkDown(reason: LossReason): boolean {
    if (this.#release !== undefined || this.#link === undefined) {
      this.closeLink('released')
      return false
    }
    this.#onFailed(reason)
    return true
  }

  /** A member whose machine has accepted the connection is busy rather than dead or cut off. */
  #onConnectTimeout(): void {
    if (this.isAnswering) this.#startTimer(() => this.#onFailed('timeout'))
    else this.#onFailed('timeout')
  }

  #onFailed(reason: LossReason): void {
    this.#hasFailed = true
    this.#report({ reason })
  }

  #startTimer(onTimeout: () => void): void {
    this.#timer?.cancel()
    this.#timer = this.#components.clock.after(CONNECT_TIMEOUT_MS, onTimeout)
  }

  /** Wakes the waiting callers, and notifies listeners if the member's path has changed. */
  #report({ reason, isForced = false }: { reason?: LossReason; isForced?: boolean } = {}): void {
    const { clock, log } = this.#components
    this.#changed?.resolve()
    this.#changed = undefined
    const before = this.#reported
    const [reachable, via] = [this.isReachable, this.#link?.session?.via]
    if (reachable) this.#isUnseen = false
    if (reachable !== before.reachable || via !== before.via || isForced) {
      const sinceMs = reachable === before.reachable ? before.sinceMs : clock.monotonicMs()
      this.#reported = { reachable, sinceMs, via }
      log.info({ peer: this.#member.nodeId, reachable, via, reason }, 'peer reachability changed')
      this.#components.onChange(this.state)
    }
  }
}

export function unreachableError(nodeId: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `node ${nodeId} is currently unreachable`)
}
