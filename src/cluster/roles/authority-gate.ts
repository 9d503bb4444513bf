/**
 * Lets only managers lead. Raft obeys every member whose term is higher than its own, and believes
 * what it says of votes and commits: a captured worker could take the swarm over. So of a member
 * that is not known as a manager (`manager-proofs.ts`) only the answers of a follower come through,
 * and none with a term above our own, since a leader steps down for those.
 *
 * Swarms without `managerProofs` trust every member, except with the terms of a later history
 * (`force-new-cluster.ts`): otherwise two managers that were both forced would depose each other.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { historyOf } from '../../raft/index.ts'
import type { Line, Message, Server, SnapshotTransfer, Transport } from '../../raft/index.ts'
import type { TransportHandler } from '../../raft/index.ts'
import { featuresAt } from '../../store/features.ts'
import type { HistoryWatch } from '../links/history-watch.ts'
import type { ManagerProofs } from './manager-proofs.ts'
import type { MemberFormats } from '../upgrade/member-formats.ts'

/**
 * What a leader needs of its workers: how far they are, and their reads. Answers to votes are not
 * among it, since they may say what is committed, nor those to reads, which say where to read.
 */
const OF_FOLLOWERS: ReadonlySet<Message['type']> = new Set([
  'appResp',
  'heartbeatResp',
  'readIndex',
] as const)

/**
 * Pause between two reads of a worker that are passed on: each costs a round of heartbeats among
 * the managers. Raft puts the reads of one moment together, and repeats those without an answer.
 */
export const WORKER_READ_PAUSE_MS = 100

/** Messages of one member that wait for its certificate; Raft repeats those beyond. */
const WAITING_MAX = 16

interface Components {
  readonly transport: Transport
  readonly proofs: Pick<
    ManagerProofs,
    'isRequired' | 'isManager' | 'isRemovedVoter' | 'prove' | 'setServers'
  >
  readonly formats: Pick<MemberFormats, 'linked'>
  readonly histories: Pick<HistoryWatch, 'onResponse' | 'onRejected'>
  /** Raft's term here. */
  readonly term: () => number
  readonly clock: Clock
  readonly log: Logger
}

/** A transport with a gate behind each member. */
export class AuthorityGate implements Transport {
  readonly #components: Components
  readonly #waiting = new Map<string, number>()
  /** When each worker may read again, monotonic milliseconds. */
  readonly #readsAtMs = new Map<string, number>()
  /** Members whose attempt to lead was logged. */
  readonly #told = new Set<string>()

  constructor(components: Components) {
    this.#components = components
  }

  /** Takes no commands that members forward: `raft-proposer.ts` checks who may propose what. */
  start(handler: TransportHandler): void {
    const { transport, proofs, histories } = this.#components
    transport.start({
      onMessage: (from, message) => {
        if (this.#isBarredCampaign(message, from)) return
        const isAnswer = OF_FOLLOWERS.has(message.type)
        if (this.#isTrusted(from, message)) handler.onMessage(from, message)
        else if (!isAnswer) void this.#whenProven(from, message, handler)
        else if (this.#mayPass(from, message)) handler.onMessage(from, message)
        if (isAnswer) histories.onResponse(from, message)
      },
      onSnapshot: async (from, transfer) => {
        const mayLead = this.#isTrusted(from, transfer.message) || (await proofs.prove(from))
        if (!mayLead) {
          throw new SwarmError('PERMISSION_DENIED', `snapshot of node ${from}: not a manager`)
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
    const allowed = messages.filter((message) => !this.#isBarredCampaign(message))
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
    if (OF_FOLLOWERS.has(type)) return false
    // A peer that is too old to show a certificate cannot force a new cluster either.
    const format = formats.linked(from)
    return format !== undefined && !featuresAt(format).managerProofs
  }

  /**
   * Whether `message` requests a vote for a node that must not lead; `candidate` defaults to this
   * one. That is a removed node, or one that has the term of a forced cluster but not yet its data:
   * it would continue the old history under a term that the forced cluster cannot beat.
   */
  #isBarredCampaign(message: Message, candidate?: string): boolean {
    if (message.type !== 'vote' && message.type !== 'preVote') return false
    if (historyOf(message.logTerm) !== historyOf(message.term)) return true
    return this.#components.proofs.isRemovedVoter(candidate)
  }

  /** Of what workers may send: not what would depose a leader or keep it busy. */
  #mayPass(from: string, { type, term }: Message): boolean {
    if (term > this.#components.term()) return false
    if (type !== 'readIndex') return true
    const nowMs = this.#components.clock.monotonicMs()
    if (nowMs < (this.#readsAtMs.get(from) ?? 0)) return false
    this.#readsAtMs.set(from, nowMs + WORKER_READ_PAUSE_MS)
    return true
  }

  /** Delivers what a new manager sent before it was known as one. */
  async #whenProven(from: string, message: Message, handler: TransportHandler): Promise<void> {
    const waiting = this.#waiting.get(from) ?? 0
    if (waiting >= WAITING_MAX) return
    this.#waiting.set(from, waiting + 1)
    const isManager = await this.#components.proofs.prove(from)
    const left = (this.#waiting.get(from) ?? 1) - 1
    if (left > 0) this.#waiting.set(from, left)
    else this.#waiting.delete(from)
    if (isManager) handler.onMessage(from, message)
    else this.#tell(from, message)
  }

  /** Workers without a leader ask for votes, so that voters learn what they know: no news. */
  #tell(peer: string, message: Message): void {
    const { type } = message
    this.#components.histories.onRejected(peer, message)
    if (type === 'preVote' || this.#told.has(peer)) return
    this.#told.add(peer)
    this.#components.log.warn({ peer, type }, 'refused a peer that leads without being a manager')
  }
}
