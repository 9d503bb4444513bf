/**
 * Alerts on one manager, for as long as the swarm has a webhook. There are two alerters:
 *
 * - One runs on the leader. It reports the swarm's problems, and keeps its outboxes in the store.
 * - The other runs on every manager, and reports that the manager has no leader. The replica may be
 *   stale by then, so it adds only the writes that takeovers have left behind, which the nodes
 *   describe themselves.
 */
import { observedProblems, type ObservedProblem } from '../../api/problems/damper.ts'
import { STANDBY_DATA_REMOVED, STANDBY_ROLLBACK, type Problem } from '../../api/problems/problem.ts'
import { isLeaderless } from '../../api/problems/severity.ts'
import { wallTimeText } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { printableLine } from '../../base/printable.ts'
import type { SwarmRaft } from '../../cluster/swarm-raft.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { wantsStandby } from '../../store/specs/standby.ts'
import type { LimitationReporter } from '../../store/tables/node-limitations.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { Alerter } from './alerter.ts'
import type { MessageSender, PostRequest } from './message-sender.ts'
import { ReplicatedOutboxStorage, type OutboxStorage } from './outbox-storage.ts'
import { TEST_KIND, type Notice } from './message.ts'
import { firingAlerts, queuedEvents } from './outbox.ts'
import type { ErrorResponse } from './http-status-error.ts'
import type { LoopBody, LoopContext, Loops, NextPass } from '../../store/loops/loop.ts'
import type { Alert } from '../../store/tables/alerts.ts'
import type { LeaderQuery } from '../../cluster/leader-query.ts'
import type { BaseComponents } from '../../base/components.ts'

/** Some problems begin or end without any change to the store, as failures age. */
const POLL_MS = 60_000
/** A takeover without a leader changes nothing in the store. */
const TAKEOVER_POLL_MS = 5_000
const TAKEOVER_KINDS: ReadonlySet<string> = new Set([
  STANDBY_ROLLBACK,
  STANDBY_DATA_REMOVED,
  'standby-copy-old',
])

type FiringAlert = Pick<Alert, 'id' | 'kind' | 'subject' | 'state' | 'reason' | 'advice' | 'began'>

/** The delivery status of one webhook. */
export interface DeliveryState {
  /** The alerts that have begun and not ended. */
  readonly firing: readonly FiringAlert[]
  /** Number of beginnings and ends that the receiver has not accepted yet. */
  readonly queued: number
  /** Number of alerts that a full queue has discarded since the last delivery. */
  readonly dropped: number
  /** Why the last attempt failed, or '' if it did not. It never contains any part of the URL. */
  readonly lastError: string
}

/** The parts of a `SwarmMember` that alerts use. */
export interface AlertMember {
  readonly nodeId: string
  readonly store: StoreView
  readonly raft: Pick<SwarmRaft, 'leader' | 'onLeadership' | 'verifyLeader'>
  readonly mesh: Pick<Mesh, 'onPeer' | 'handle' | 'request'>
  readonly loops: Loops
}

export interface AlertContext extends LoopContext {
  readonly leaderErrors: LeaderQuery<Record<string, string>>
}

export interface MemberAlertsComponents
  extends BaseComponents, AlertContext, Omit<AlertMember, 'mesh' | 'loops'> {
  readonly proposer: Proposer
  readonly limitations: LimitationReporter
  readonly sender: Pick<MessageSender, 'send' | 'relay'>
  readonly localOutboxes: OutboxStorage
  /** Resolves to undefined while this member has failed and knows nothing about the swarm. */
  readonly listProblems: () => Promise<readonly Problem[] | undefined>
}

export class MemberAlerts implements LoopBody {
  readonly #components: MemberAlertsComponents
  readonly #replicatedOutboxes: ReplicatedOutboxStorage
  readonly #own: Alerter

  constructor(components: MemberAlertsComponents) {
    this.#components = components
    this.#replicatedOutboxes = new ReplicatedOutboxStorage(components)
    this.#own = new Alerter({
      ...components,
      outboxes: components.localOutboxes,
      reporter: () => this.#hostname(),
      findProblems: () => this.#ownProblems(),
    })
  }

  pass(): Promise<NextPass> {
    const { raft, store, requestPass } = this.#components
    const hasPairs = (): boolean =>
      store.list('services').some(({ spec }) => wantsStandby(spec.Labels))
    if (raft.leader === undefined && hasPairs()) requestPass(TAKEOVER_POLL_MS)
    return this.#own.pass()
  }

  stop(): Promise<void> {
    return this.#own.stop()
  }

  /** Returns the body of the leader's loop. */
  leaderAlerter(context: LoopContext): Alerter {
    const source = { reporter: () => '', findProblems: () => this.#swarmProblems(context.signal) }
    const outboxes = this.#replicatedOutboxes
    return new Alerter(
      { ...this.#components, ...context, ...source, outboxes },
      { pollMs: POLL_MS },
    )
  }

  /**
   * Sends a test message, bypassing the queue. Resolves to the ID of the manager that delivered it.
   * @throws UNAVAILABLE, FAILED_PRECONDITION if the receiver rejects it
   */
  test(webhookId: string, signal: AbortSignal): Promise<string> {
    const { sender, nodeId, random, clock } = this.#components
    const notice: Notice = {
      id: newIdentifier(random),
      status: 'firing',
      kind: TEST_KIND,
      subjectId: nodeId,
      subject: this.#hostname(),
      state: 'test',
      reason: `This is a test message from ${this.#hostname()}. No action is needed.`,
      advice: '',
      startedAt: wallTimeText(clock.wallMs()),
    }
    const message = { notices: [notice], dropped: 0, reporter: '' }
    return sender.send({ webhookId, message }, AbortSignal.any([signal, this.#components.signal]))
  }

  /** Posts a message for another manager. */
  relay(request: PostRequest): Promise<ErrorResponse | undefined> {
    return this.#components.sender.relay(request, this.#components.signal)
  }

  /** Returns the state of each webhook, for the leader's alerts and this manager's together. */
  async states(signal: AbortSignal): Promise<ReadonlyMap<string, DeliveryState>> {
    const { store, localOutboxes, leaderErrors } = this.#components
    const errors = [await leaderErrors.fetch(signal, undefined), this.#own.lastErrors()]
    const stateOf = (id: string): DeliveryState => {
      const outboxes = [this.#replicatedOutboxes.read(id), localOutboxes.read(id)]
      return {
        firing: outboxes.flatMap(firingAlerts),
        queued: outboxes.flatMap(queuedEvents).length,
        dropped: outboxes.reduce((sum, { queue }) => sum + queue.dropped, 0),
        lastError: errors.map((byId) => byId?.[id]).find(Boolean) ?? '',
      }
    }
    return new Map(store.list('webhooks').map(({ id }) => [id, stateOf(id)]))
  }

  async #swarmProblems(signal: AbortSignal): Promise<readonly ObservedProblem[] | undefined> {
    const listed = await this.#components.listProblems()
    if (listed === undefined || signal.aborted) return undefined
    const problems = observedProblems(listed)
    // A proposal made after losing the quorum could be committed much later. The loss is confirmed
    // with Raft, because the problem also counts promoted nodes that have no vote yet.
    if (problems.some(isLeaderless) && !(await this.#hasQuorum(signal))) return undefined
    return problems.map((each) =>
      isLeaderless(each) ? { ...each, isReportedElsewhere: true } : each,
    )
  }

  async #hasQuorum(signal: AbortSignal): Promise<boolean> {
    try {
      await this.#components.raft.verifyLeader({ signal })
      return true
    } catch (error) {
      if (isSwarmError(error)) return false
      throw error
    }
  }

  async #ownProblems(): Promise<readonly ObservedProblem[] | undefined> {
    const { raft, listProblems } = this.#components
    if (raft.leader !== undefined) return []
    const problems = observedProblems((await listProblems()) ?? [])
    const problem = problems.find(isLeaderless)
    const takeovers = problems.filter(({ kind }) => TAKEOVER_KINDS.has(kind))
    return problem && [problem, ...takeovers]
  }

  #hostname(): string {
    const { store, nodeId } = this.#components
    return printableLine(store.get('nodes', nodeId)?.description.hostname ?? nodeId)
  }
}
