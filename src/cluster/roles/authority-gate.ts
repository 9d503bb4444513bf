/**
 * Ensures that only managers can lead. Raft obeys any member with a higher term and trusts its
 * claims about votes and commits, so a compromised worker could take over the swarm. If a member is
 * not known to be a manager (`manager-proofs.ts`), only its follower responses pass. Even those are
 * dropped if their term is above this node's, because they would make a leader step down.
 *
 * Swarms without the `managerProofs` feature trust every member, except for messages whose term
 * belongs to a later history (`force-new-cluster.ts`). Without that exception, two managers that
 * had each forced a new cluster would depose each other.
 */
import { SwarmError } from '../../base/errors.ts'
import {
  historyOf,
  type Line,
  type Message,
  type Server,
  type SnapshotTransfer,
  type Transport,
  type TransportHandler,
} from '../../raft/index.ts'
import { featuresAt } from '../../store/features.ts'
import type { HistoryWatch } from '../links/history-watch.ts'
import type { ManagerProofs } from './manager-proofs.ts'
import type { MemberFormats } from '../upgrade/member-formats.ts'
import type { ClockAndLog } from '../../base/components.ts'

/**
 * The messages that a leader needs from workers: their progress and their read requests. Vote
 * responses are excluded because they can carry a commit index, and read responses because they set
 * the read index.
 */
const FOLLOWER_MESSAGES: ReadonlySet<Message['type']> = new Set([
  'appResp',
  'heartbeatResp',
  'readIndex',
] as const)

/**
 * Minimum interval between a worker's reads, since each read requires a round of heartbeats among
 * the managers. Raft batches concurrent reads and retries unanswered ones.
 */
export const WORKER_READ_INTERVAL_MS = 100

/**
 * Maximum number of messages held per member while its certificate is fetched. Raft resends any
 * that are dropped.
 */
const PENDING_MESSAGES_MAX = 16

interface Components extends ClockAndLog {
  readonly transport: Transport
  readonly proofs: Pick<
    ManagerProofs,
    'isRequired' | 'isManager' | 'isRemovedVoter' | 'prove' | 'setServers'
  >
  readonly formats: Pick<MemberFormats, 'linked'>
  readonly histories: Pick<HistoryWatch, 'onResponse' | 'onRejected'>
  /** Returns this node's current Raft term. */
  readonly term: () => number
}

/** Wraps a transport and filters each member's messages. */
export class AuthorityGate implements Transport {
  readonly #components: Components
  readonly #pendingCounts = new Map<string, number>()
  /** When each worker may read again, in monotonic milliseconds. */
  readonly #nextReadAtMs = new Map<string, number>()
  /** Members whose attempt to lead has been logged. */
  readonly #logged = new Set<string>()

  constructor(components: Components) {
    this.#components = components
  }

  /** Forwarded commands are not accepted here: `raft-proposer.ts` handles and authorises them. */
  start(handler: TransportHandler): void {
    const { transport, proofs, histories } = this.#components
    transport.start({
      onMessage: (from, message) => {
        if (this.#isForbiddenCampaign(message, from)) return
        const isResponse = FOLLOWER_MESSAGES.has(message.type)
        if (this.#isTrusted(from, message)) handler.onMessage(from, message)
        else if (!isResponse) void this.#deliverWhenProven(from, message, handler)
        else if (this.#mayPass(from, message)) handler.onMessage(from, message)
        if (isResponse) histories.onResponse(from, message)
      },
      onSnapshot: async (from, transfer) => {
        const mayLead = this.#isTrusted(from, transfer.message) || (await proofs.prove(from))
        if (!mayLead) {
          throw new SwarmError(
            'PERMISSION_DENIED',
            `snapshot from node ${from}: the sender is not a manager`,
          )
        }
        await handler.onSnapshot(from, transfer)
      },
      onUnreachable: (peer, reason) => handler.onUnreachable(peer, reason),
    })
  }

  setMembers(servers: readonly Server[]): void {
    this.#components.proofs.setServers(servers)
  }

  send(to: string, messages: readonly Message[]): void {
    const allowed = messages.filter((message) => !this.#isForbiddenCampaign(message))
    if (allowed.length > 0) this.#components.transport.send(to, allowed)
  }

  sendSnapshot(
    to: string,
    transfer: SnapshotTransfer,
    options: { readonly signal: AbortSignal },
  ): Promise<void> {
    return this.#components.transport.sendSnapshot(to, transfer, options)
  }

  line(peer: string): Line | undefined {
    return this.#components.transport.line?.(peer)
  }

  close(): Promise<void> {
    return this.#components.transport.close()
  }

  #isTrusted(from: string, { type, term }: Message): boolean {
    const { proofs, formats } = this.#components
    if (proofs.isManager(from)) return true
    if (proofs.isRequired) return false
    if (historyOf(term) <= historyOf(this.#components.term())) return true
    if (FOLLOWER_MESSAGES.has(type)) return false
    // Trust a peer whose release is too old to present a certificate, because such a release cannot
    // force a new cluster either.
    const format = formats.linked(from)
    return format !== undefined && !featuresAt(format).managerProofs
  }

  /**
   * Whether `message` requests a vote for a node that must not lead (`candidate` defaults to this
   * node). A removed node must not lead, and neither must a node that has the term of a forced
   * cluster but not yet its data. The latter would continue the old history under a term that the
   * forced cluster cannot beat.
   */
  #isForbiddenCampaign(message: Message, candidate?: string): boolean {
    if (message.type !== 'vote' && message.type !== 'preVote') return false
    if (historyOf(message.logTerm) !== historyOf(message.term)) return true
    return this.#components.proofs.isRemovedVoter(candidate)
  }

  /**
   * Whether a worker's message may be delivered. Messages that would depose the leader or keep it
   * busy are dropped.
   */
  #mayPass(from: string, { type, term }: Message): boolean {
    if (term > this.#components.term()) return false
    if (type !== 'readIndex') return true
    const nowMs = this.#components.clock.monotonicMs()
    if (nowMs < (this.#nextReadAtMs.get(from) ?? 0)) return false
    this.#nextReadAtMs.set(from, nowMs + WORKER_READ_INTERVAL_MS)
    return true
  }

  /**
   * Holds a message until its sender has proved that it is a manager. This lets a newly promoted
   * manager lead.
   */
  async #deliverWhenProven(
    from: string,
    message: Message,
    handler: TransportHandler,
  ): Promise<void> {
    const waiting = this.#pendingCounts.get(from) ?? 0
    if (waiting >= PENDING_MESSAGES_MAX) return
    this.#pendingCounts.set(from, waiting + 1)
    const isManager = await this.#components.proofs.prove(from)
    const remaining = (this.#pendingCounts.get(from) ?? 1) - 1
    if (remaining > 0) this.#pendingCounts.set(from, remaining)
    else this.#pendingCounts.delete(from)
    if (isManager) handler.onMessage(from, message)
    else this.#onRejected(from, message)
  }

  /**
   * Records a rejected message and logs the sender once. Pre-votes are not logged, because workers
   * without a leader routinely send them to tell the voters what they know.
   */
  #onRejected(peer: string, message: Message): void {
    const { type } = message
    this.#components.histories.onRejected(peer, message)
    if (type === 'preVote' || this.#logged.has(peer)) return
    this.#logged.add(peer)
    this.#components.log.warn(
      { peer, type },
      'rejected a peer that acts as the leader but is not a manager',
    )
  }
}
