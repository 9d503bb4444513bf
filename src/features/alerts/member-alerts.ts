/**
 * Alerts on one manager, for as long as the swarm has a webhook. There are two alerters:
 *
 * - One runs on the leader. It reports the swarm's problems, and keeps its outboxes in the store.
 * - The other runs on every manager, and reports that the manager has no leader. It reports nothing
 *   else, because the replica may be stale by then.
 */
import type { DeliveryState } from './interfaces.ts'
import { redactError } from '../../api/access/reader-view.ts'
import type { Problem } from '../../api/problems/problem.ts'
import { wallTimeText, type Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { Logger } from '../../base/log.ts'
import { printableLine } from '../../base/printable.ts'
import type { Random } from '../../base/random.ts'
import type { SwarmRaft } from '../../cluster/swarm-raft.ts'
import type { Mesh } from '../../mesh/ports.ts'
import { isRecord } from '../../store/plain-value.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { Alerter } from './alerter.ts'
import type { MessageSender } from './message-sender.ts'
import type { ObservedProblem } from './damper.ts'
import { ReplicatedOutboxStorage, type OutboxStorage } from './outbox-storage.ts'
import { TEST_KIND, type Notice } from './message.ts'
import { firingAlerts, queuedEvents } from './outbox.ts'
import type { ErrorResponse } from './http-status-error.ts'

/** Some problems begin or end without any change to the store, as failures age. */
const POLL_MS = 60_000

/** A user is waiting, and a listing without the leader's errors is still useful. */
const ERRORS_TIMEOUT_MS = 2_000

export interface MemberAlertsComponents {
  readonly nodeId: string
  readonly store: StoreView
  readonly proposer: Proposer
  readonly raft: Pick<
    SwarmRaft,
    'role' | 'term' | 'leader' | 'onLeadership' | 'barrier' | 'verifyLeader'
  >
  readonly mesh: Pick<Mesh, 'onPeer' | 'request'>
  readonly sender: Pick<MessageSender, 'send' | 'relay'>
  readonly localOutboxes: OutboxStorage
  /** Resolves to undefined while this member has failed and knows nothing about the swarm. */
  readonly listProblems: () => Promise<readonly Problem[] | undefined>
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

export class MemberAlerts {
  readonly #components: MemberAlertsComponents
  readonly #replicatedOutboxes: ReplicatedOutboxStorage
  readonly #own: Alerter
  #leading: { readonly term: number; readonly alerter: Alerter } | undefined
  readonly #roleChange: LatestTask<void>
  readonly #subscriptions: readonly (() => void)[]
  readonly #stop = new AbortController()

  constructor(components: MemberAlertsComponents) {
    const { raft, store, mesh, log } = components
    this.#components = components
    this.#replicatedOutboxes = new ReplicatedOutboxStorage(components)
    this.#own = new Alerter({
      ...components,
      outboxes: components.localOutboxes,
      reporter: () => this.#hostname(),
      findProblems: () => this.#ownProblems(),
    })
    this.#roleChange = new LatestTask(
      () => this.#applyRole(),
      (error) => log.error({ err: error }, "could not start or stop the leader's alerts"),
    )
    this.#subscriptions = [
      raft.onLeadership(() => {
        this.#own.notify()
        this.#roleChange.request()
      }),
      mesh.onPeer(() => this.#leading?.alerter.notify()),
      store.onCommit((commit) => {
        this.#leading?.alerter.notify()
        const changes = commit.type === 'changes' ? commit.changes : undefined
        if (changes?.some(({ table }) => table === 'webhooks') !== false) this.#own.notify()
      }),
    ]
    this.#roleChange.request()
  }

  /** Resolves to the ID of the manager that delivered the message. */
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
    return sender.send({ webhookId, message }, AbortSignal.any([signal, this.#stop.signal]))
  }

  /** Posts a message for another manager. */
  relay(body: unknown): Promise<ErrorResponse | undefined> {
    return this.#components.sender.relay(body, this.#stop.signal)
  }

  /** Returns the last error of each webhook for the leader's alerts, if this node is the leader. */
  leaderErrors(): Readonly<Record<string, string>> {
    const ids = this.#components.store.list('webhooks').map(({ id }) => id)
    return Object.fromEntries(ids.map((id) => [id, this.#leading?.alerter.lastError(id) ?? '']))
  }

  /** Returns the state of each webhook, for the leader's alerts and this manager's together. */
  async states(signal: AbortSignal): Promise<ReadonlyMap<string, DeliveryState>> {
    const { store, localOutboxes } = this.#components
    const errors = await this.#fetchLeaderErrors(signal)
    const stateOf = (id: string): DeliveryState => {
      const outboxes = [this.#replicatedOutboxes.read(id), localOutboxes.read(id)]
      const error = errors[id]
      return {
        firing: outboxes.flatMap(firingAlerts),
        queued: outboxes.flatMap(queuedEvents).length,
        dropped: outboxes.reduce((sum, { queue }) => sum + queue.dropped, 0),
        lastError: typeof error === 'string' && error !== '' ? error : this.#own.lastError(id),
      }
    }
    return new Map(store.list('webhooks').map(({ id }) => [id, stateOf(id)]))
  }

  async stop(): Promise<void> {
    this.#stop.abort()
    for (const unsubscribe of this.#subscriptions) unsubscribe()
    this.#roleChange.request()
    await Promise.all([this.#own.stop(), this.#roleChange.settled()])
  }

  async #applyRole(): Promise<void> {
    const { raft, log } = this.#components
    const leading = this.#leading
    if (leading !== undefined) {
      if (this.#isLeaderIn(leading.term)) return
      this.#leading = undefined
      await leading.alerter.stop()
    }
    const { term } = raft
    // The outboxes are current only once the entries of earlier leaders have been applied.
    while (this.#isLeaderIn(term)) {
      try {
        await raft.barrier({ signal: this.#stop.signal })
        break
      } catch (error) {
        if (!this.#isLeaderIn(term)) return
        if (!isSwarmError(error, 'TIMED_OUT')) throw error
        log.debug({ term }, 'alerts are waiting for the log to be applied')
      }
    }
    if (!this.#isLeaderIn(term)) return
    const source = { reporter: () => '', findProblems: () => this.#swarmProblems(term) }
    const components = { ...this.#components, ...source, outboxes: this.#replicatedOutboxes }
    this.#leading = { term, alerter: new Alerter(components, { pollMs: POLL_MS }) }
  }

  #isLeaderIn(term: number): boolean {
    const { raft } = this.#components
    return !this.#stop.signal.aborted && raft.role === 'leader' && raft.term === term
  }

  async #swarmProblems(term: number): Promise<readonly ObservedProblem[] | undefined> {
    const problems = await this.#components.listProblems()
    if (problems === undefined || !this.#isLeaderIn(term)) return undefined
    // A proposal made after losing the quorum could be committed much later. The loss is confirmed
    // with Raft, because the problem also counts promoted nodes that have no vote yet.
    if (problems.some(isLeaderless) && !(await this.#hasQuorum())) return undefined
    return problems
      .filter(({ Intended }) => Intended !== true)
      .map((each) => ({ ...describe(each), isReportedElsewhere: isLeaderless(each) }))
  }

  async #hasQuorum(): Promise<boolean> {
    try {
      await this.#components.raft.verifyLeader({ signal: this.#stop.signal })
      return true
    } catch (error) {
      if (isSwarmError(error)) return false
      throw error
    }
  }

  async #ownProblems(): Promise<readonly ObservedProblem[] | undefined> {
    const { raft, listProblems } = this.#components
    if (raft.leader !== undefined) return []
    const problem = (await listProblems())?.find(isLeaderless)
    return problem && [describe(problem)]
  }

  async #fetchLeaderErrors(signal: AbortSignal): Promise<Readonly<Record<string, unknown>>> {
    const { raft, mesh, nodeId, log } = this.#components
    const { leader } = raft
    if (leader === undefined || leader === nodeId) return this.leaderErrors()
    try {
      const options = { signal, timeoutMs: ERRORS_TIMEOUT_MS }
      const errors = await mesh.request(leader, 'alerts.errors', undefined, options)
      return isRecord(errors) ? errors : {}
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer: leader, err: error }, 'could not ask for the delivery errors')
      return {}
    }
  }

  #hostname(): string {
    const { store, nodeId } = this.#components
    return printableLine(store.get('nodes', nodeId)?.description.hostname ?? nodeId)
  }
}

function isLeaderless({ Kind: kind }: Problem): boolean {
  return kind === 'quorum-lost' || kind === 'no-leader'
}

/** Alerts leave the swarm, so they reveal only what a read-only user may see. */
function describe(problem: Problem): ObservedProblem {
  const { Kind, SubjectID, Subject, State, Reason, Advice, AwaitedTask } = problem
  return {
    kind: Kind,
    subjectId: SubjectID,
    subject: Subject,
    state: State,
    reason: redactError(Reason),
    advice: Advice,
    awaitedTask: AwaitedTask,
  }
}
