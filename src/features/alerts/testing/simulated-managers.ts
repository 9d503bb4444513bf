/** Three managers that share one replica, with a manual clock and scripted elections. */
import type { ProblemKind } from '../../../api/problems/problem-kinds.ts'
import type { Problem } from '../../../api/problems/problem.ts'
import { SwarmError } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { seededRandom } from '../../../base/random.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import { LATEST_FORMAT } from '../../../store/format.ts'
import { Store } from '../../../store/store.ts'
import { EMPTY_QUEUE, type WebhookType } from '../../../store/tables/webhooks.ts'
import { clusterDraft, nodeDraft, transactionOf } from '../../../store/testing/fixtures.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import type { PostRequest } from '../message-sender.ts'
import type { OutboxStorage } from '../outbox-storage.ts'
import { MemberAlerts, type AlertContext, type MemberAlertsComponents } from '../member-alerts.ts'
import type { Notice } from '../message.ts'
import { EMPTY_OUTBOX, type Outbox } from '../outbox.ts'
import { memoryMeshes } from '../../../mesh/testing/memory-meshes.ts'
import { testLoops } from '../../../store/testing/loops.ts'
import type { LoopRaft } from '../../../store/loops/loop-runner.ts'
import { startAlerts } from '../feature.ts'

export const MINUTE_MS = 60_000
export const MANAGERS = ['a', 'b', 'c'] as const

/** The time that a proposal or a request takes, during which the leader may change. */
const LATENCY_MS = 500

export function problem(Subject: string, Kind: ProblemKind = 'node-down'): Problem {
  return { Kind, SubjectID: Subject, Subject, State: 'down', Reason: 'no heartbeat', Advice: '' }
}

export class SimulatedManagers {
  readonly clock = new ManualClock()
  readonly store = new Store()
  readonly received: PostRequest[] = []
  /** The IDs of the webhooks that cannot be reached. */
  readonly unreachable = new Set<string>()
  /** The error for a request to an unreachable webhook. */
  failure = new SwarmError('UNAVAILABLE', 'no uplink')
  /** Whether a reachable webhook answers these notices with `failure`. */
  rejects: (notices: readonly Notice[]) => boolean = () => false
  /** The failures that the managers report about themselves, as `NODE: MESSAGE`. */
  readonly limitations = new Map<string, string>()
  attempts = 0
  hasQuorum = true
  relays = 0
  readonly meshOf = memoryMeshes((id) => this.store.get('nodes', id)?.spec.Role === 'manager')
  readonly #random = seededRandom(1)
  readonly #running = new AsyncDisposableStack()
  readonly #listeners = { leadership: new Set<() => void>(), peers: new Set<() => void>() }
  #problems: readonly Problem[] = []
  #leader: string | undefined = 'a'
  #term = 1

  /** Each webhook is named after its type, and reports problems that last a minute. */
  constructor(types: readonly WebhookType[] = ['json']) {
    const spec = { Role: 'manager', Availability: 'active' } as const
    const sealed = { keyId: 'key', box: new Uint8Array(), queue: EMPTY_QUEUE }
    this.apply([
      { type: 'create', table: 'cluster', object: clusterDraft() },
      ...MANAGERS.map((id): Action => ({
        type: 'create',
        table: 'nodes',
        object: nodeDraft(id, { spec }),
      })),
      ...types.map((Type): Action => {
        const object = { id: Type, spec: { Name: Type, Type, ForMs: MINUTE_MS }, ...sealed }
        return { type: 'create', table: 'webhooks', object }
      }),
    ])
    for (const id of MANAGERS) this.#start(id)
  }

  apply(actions: readonly Action[]): { readonly index: number } {
    const index = this.store.index + 1
    const transaction = transactionOf(`r${index}`, actions)
    const result = this.store.applyTransaction(transaction, index, LATEST_FORMAT)
    if (!result.ok) throw new SwarmError(result.code, result.message)
    return result
  }

  /** Sets the problems and lets time pass. */
  async run(problems: readonly Problem[], durationMs: number): Promise<void> {
    this.#problems = problems
    for (const listener of this.#listeners.peers) listener()
    await this.clock.advance(durationMs)
  }

  elect(leader: string | undefined): void {
    this.#leader = leader
    this.#term += 1
    for (const listener of this.#listeners.leadership) listener()
  }

  notices(webhookId = 'json'): readonly Notice[] {
    const requests = this.received.filter((request) => request.webhookId === webhookId)
    return requests.flatMap(({ message }) => message.notices)
  }

  /** Returns the notices in the form `firing n1`. */
  history(webhookId = 'json'): readonly string[] {
    return this.notices(webhookId).map(({ status, subject }) => `${status} ${subject}`)
  }

  async stop(): Promise<void> {
    const stopped = this.#running.disposeAsync()
    await this.clock.advance(LATENCY_MS)
    await stopped
  }

  #start(nodeId: string): void {
    const components = { ...this.#components(nodeId), raft: this.#raft(nodeId) }
    const mesh = { ...this.meshOf(nodeId), onPeer: subscriber(this.#listeners.peers) }
    const loops = testLoops(components, nodeId)
    startAlerts(silentLogger, { ...components, mesh, loops }, this.#running, (context) =>
      Promise.resolve(new MemberAlerts({ ...components, ...context })),
    )
  }

  #components(nodeId: string): Omit<MemberAlertsComponents, keyof AlertContext | 'raft'> {
    const { clock, store } = this
    // The effect is immediate and the response is late, so a caller can miss a success.
    const respond = async <T>(result: T, signal?: AbortSignal): Promise<T> => {
      await new Promise<void>((resolve) => clock.after(LATENCY_MS, resolve))
      signal?.throwIfAborted()
      return result
    }
    const send = async (request: PostRequest, signal: AbortSignal): Promise<string> => {
      this.attempts += 1
      if (this.unreachable.has(request.webhookId) || this.rejects(request.message.notices))
        throw this.failure
      this.received.push(request)
      return await respond(nodeId, signal)
    }
    return {
      nodeId,
      store,
      clock,
      random: this.#random,
      log: silentLogger,
      proposer: {
        propose: async (actions, options) => respond(this.apply(actions), options?.signal),
      },
      sender: { send, relay: () => Promise.resolve(void (this.relays += 1)) },
      limitations: {
        set: (topic, failure) => {
          if (failure === undefined) this.limitations.delete(nodeId + topic)
          else this.limitations.set(nodeId + topic, `${nodeId}: ${failure.message}`)
        },
      },
      localOutboxes: memoryStorage(),
      listProblems: () => Promise.resolve(this.#problems),
    }
  }

  #raft(nodeId: string): MemberAlertsComponents['raft'] & LoopRaft {
    const state = () => ({ leader: this.#leader, term: this.#term })
    return {
      get role() {
        return state().leader === nodeId ? 'leader' : 'follower'
      },
      get term() {
        return state().term
      },
      get leader() {
        return state().leader
      },
      onLeadership: subscriber(this.#listeners.leadership),
      verifyLeader: () =>
        this.hasQuorum
          ? Promise.resolve()
          : Promise.reject(new SwarmError('TIMED_OUT', 'no quorum')),
      barrier: () => Promise.resolve(this.store.index),
    }
  }
}

function subscriber(listeners: Set<() => void>): (listener: (value: never) => void) => () => void {
  return (listener) => {
    const call = listener as () => void
    listeners.add(call)
    return () => listeners.delete(call)
  }
}

function memoryStorage(): OutboxStorage {
  const outboxes = new Map<string, Outbox>()
  const read = (id: string): Outbox => outboxes.get(id) ?? EMPTY_OUTBOX
  return {
    read,
    update: (id, change) => Promise.resolve(void outboxes.set(id, change(read(id)))),
    prune: () => Promise.resolve(),
  }
}
