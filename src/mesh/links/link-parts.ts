/** What the mesh gives each of its links (`link.ts`), and what they tell it. */
import type { Connection } from '@libp2p/interface'
import type { Deadline } from '../../base/deadline.ts'
import type { Logger } from '../../base/log.ts'
import type { Clock } from '../../base/clock.ts'
import type { Random } from '../../base/random.ts'
import type { Semaphore } from '../../base/semaphore.ts'
import type { Hello } from '../streams/control-message.ts'
import type { RequestHandlers } from '../streams/control-lane.ts'
import type { Member, PeerState } from '../ports.ts'
import type { LossReason } from './session.ts'

/** When a link does what. */
export interface LinkTimers {
  /**
   * When one side was silent for so long, it sends a ping: to ask for a sign of life, or to give
   * one to a peer whose own pings wait behind a long upload.
   */
  readonly pingIntervalMs: number
  /** A peer that was silent for so long is dead. */
  readonly deadAfterMs: number
  /**
   * For an address to answer, and for each step of the handshake; up to four times as long when
   * that was too short.
   */
  readonly dialTimeoutMs: number
  /** Bounds of the random wait between dials; the upper one doubles up to `backoffMaxMs`. */
  readonly backoffMinMs: number
  readonly backoffMaxMs: number
  /** The larger peer id lets the smaller one dial first, so that two sessions are rare. */
  readonly dialYieldMs: number
  /** A connection that has carried so many messages one way is replaced: Noise ends it at 2^32. */
  readonly wornAfterMessages: number
}

/** Safe on a LAN with event-loop stalls up to 0.1 s. */
export const DEFAULT_LINK_TIMERS: LinkTimers = {
  pingIntervalMs: 500,
  deadAfterMs: 1_500,
  dialTimeoutMs: 1_500,
  backoffMinMs: 250,
  backoffMaxMs: 5_000,
  dialYieldMs: 100,
  wornAfterMessages: 2 ** 31,
}

/** What a link is built from. */
export interface LinkComponents {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly handlers: RequestHandlers
  readonly slots: Semaphore
  /** Makes a connection to `address` whose far end proves to be `peerId`. */
  dial(peerId: string, address: string, limit: Deadline): Promise<Connection>
  /** Makes a connection through others; undefined when nobody is known to reach the member. */
  tunnel(nodeId: string): Promise<Connection | undefined>
  readonly tunnelSlots: Semaphore
  /** Time between two beats to this member where they cost something; else 0. */
  beatMs(member: Member): number
  /** Aborts every connection to `peerId`. */
  hangUp(peerId: string): void
}

/** Which node this is, and what it says of itself. */
export type LinkSelf = Pick<Hello, 'version' | 'nodeId' | 'incarnation' | 'format'> &
  Pick<Member, 'peerId'>

/** What the mesh is told. */
export interface LinkEvents {
  /** `reason` when the member became unreachable. */
  onReachable(state: PeerState, reason?: LossReason): void
  /** The member is reached another way, its direct sessions came or went, or it is two machines. */
  onWay(state: PeerState): void
  onRaftFrame(nodeId: string, body: Uint8Array): void
  /** `tick` is needed again. */
  onBusy(): void
}
