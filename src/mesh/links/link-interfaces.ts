/** The interfaces between the mesh and its links (`link.ts`). */
import type { Connection } from '@libp2p/interface'
import type { Deadline } from '../../base/deadline.ts'
import type { Semaphore } from '../../base/semaphore.ts'
import type { Hello } from '../streams/control-message.ts'
import type { RequestHandlers } from '../streams/control-lane.ts'
import type { Member } from '../interfaces.ts'
import type { LossReason } from './session.ts'
import type { BaseComponents } from '../../base/components.ts'

/** A link's intervals and timeouts. */
export interface LinkTimers {
  /**
   * A ping is sent after either side has been silent for this long. The ping checks that the peer
   * is alive. It also shows that this node is alive, in case the peer's own pings are queued behind
   * a long upload.
   */
  readonly pingIntervalMs: number
  /** A peer that has been silent for this long is considered dead. */
  readonly deadAfterMs: number
  /** Timeout for connecting and for each handshake step. It grows up to fourfold after failures. */
  readonly dialTimeoutMs: number
  /** Bounds of the random delay between dials. The upper bound doubles up to `backoffMaxMs`. */
  readonly backoffMinMs: number
  readonly backoffMaxMs: number
  /**
   * The node with the larger peer ID waits this long before dialling, to make duplicate sessions
   * rare.
   */
  readonly dialYieldMs: number
  /**
   * How long a member that has just joined gets to dial first. It rejects connections until it has
   * started, and then dials by itself.
   */
  readonly newMemberYieldMs: number
  /**
   * A connection is replaced after this many messages in one direction, because Noise cannot send
   * more than 2^32.
   */
  readonly renewAfterMessages: number
  /** A link that was opened on demand closes after it has been unused for this long. */
  readonly releaseAfterMs: number
}

/** Safe on a LAN with event-loop stalls up to 0.1 s. */
export const DEFAULT_LINK_TIMERS: LinkTimers = {
  pingIntervalMs: 500,
  deadAfterMs: 1_500,
  dialTimeoutMs: 1_500,
  backoffMinMs: 250,
  backoffMaxMs: 5_000,
  dialYieldMs: 100,
  newMemberYieldMs: 3_000,
  renewAfterMessages: 2 ** 31,
  releaseAfterMs: 60_000,
}

/** Dependencies of a link. */
export interface LinkComponents extends BaseComponents {
  readonly handlers: RequestHandlers
  readonly slots: Pick<Semaphore, 'take'>
  /** Connects to `address` and verifies that the remote peer is `peerId`. */
  dial(
    peerId: string,
    address: string,
    limit: Pick<Deadline, 'signal' | 'extend'>,
  ): Promise<Connection>
  /** Connects through other members. Resolves to undefined if no route to the member is known. */
  tunnel(nodeId: string): Promise<Connection | undefined>
  readonly tunnelSlots: Semaphore
  /** Returns the heartbeat interval for this member if the link is metered, otherwise 0. */
  heartbeatMs(member: Member): number
  /**
   * Returns the extra time allowed for a member that is silent although its machine responds.
   * Giving up on a busy member would only add handshakes to its load.
   */
  busyAllowanceMs(): number
  /** Aborts every connection to `peerId`. */
  disconnect(peerId: string, cause: string): void
}

/** This node's identity, as sent in its hello. */
export type LinkSelf = Pick<Hello, 'version' | 'nodeId' | 'incarnation' | 'format'> &
  Pick<Member, 'peerId'>

/** The events that a link reports to the mesh. */
export interface LinkEvents {
  /**
   * The link has a new session, or its member's status changed in another way. `isNews` is set if
   * the member restarted or a duplicate identity was detected.
   */
  onChange(isNews: boolean): void
  /** The link has lost its last session. */
  onLost(reason: LossReason): void
  onRaftFrame(body: Uint8Array): void
  /** The link is no longer idle and needs `tick` again. */
  onBusy(): void
}
