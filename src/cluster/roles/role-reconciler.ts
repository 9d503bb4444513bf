/**
 * Reconciles Raft's membership with the nodes' desired roles, on the leader. It takes one step at a
 * time, each through the log. `role-steps.ts` decides which steps are needed, their order, and
 * which must wait. A step that fails is held back for a while, so that one failing node does not
 * block the others.
 *
 *   nodes changed ──► run the allowed steps ──► none are left: wait for the next change
 *        ▲                                 └──► some wait or are held: check again soon ─┐
 *        └───────────────────────────────────────────────────────────────────────────────┘
 */
import { backoffMs } from '../../base/backoff.ts'
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Proposer, UpdateAction } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { ClusterKeys } from '../keys/cluster-keys.ts'
import { ROLE_CHANGE_TIMEOUT_MS, ROLE_RETRY_MIN_MS, ROLE_RETRY_MS } from '../limits.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import { nextRoleStep, roleSteps, targetNodeId, type Group, type RoleStep } from './role-steps.ts'

/** The subset of Raft that changes membership. */
export type RoleRaft = Pick<
  SwarmRaft,
  | 'configuration'
  | 'progressOf'
  | 'addLearner'
  | 'addVoter'
  | 'demoteVoter'
  | 'removeServer'
  | 'transferLeadership'
>

interface Components {
  readonly raft: RoleRaft
  readonly store: StoreView
  readonly proposer: Proposer
  /** Whether a member is disconnected or cannot read the log, and so cannot help to commit. */
  readonly isBehind: (nodeId: string) => boolean
  readonly keys: Pick<ClusterKeys, 'certify'>
  readonly clock: Clock
  readonly log: Logger
}

/** The retry state of a step that failed. */
interface Backoff {
  /** The step is not retried before this time, in monotonic milliseconds. */
  readonly untilMs: number
  /** The error text, kept so that the same failure is logged only once. */
  readonly reason: string
}

/** The reconciliation loop. It runs only on the leader. */
export class RoleReconciler {
  readonly #components: Components
  readonly #self: string
  readonly #stop = new AbortController()
  /** Backoffs of failed steps that are still needed, by {@link keyOf}. */
  readonly #backoffs = new Map<string, Backoff>()
  readonly #queue = new SerialQueue()
  #running: Promise<void> | undefined
  #wake: (() => void) | undefined
  /** Whether the nodes have changed since the last check. */
  #dirty = true
  /** Consecutive waits that timed out without a change; each one doubles the next wait. */
  #idleWaits = 0

  constructor(components: Components, self: string) {
    this.#components = components
    this.#self = self
  }

  start(): void {
    this.#running = this.#run()
  }

  async stop(): Promise<void> {
    this.#stop.abort(new Error('role reconciler: stopped'))
    this.#wake?.()
    await this.#running
  }

  async #run(): Promise<void> {
    const unsubscribe = this.#components.store.onCommit((commit) => {
      if (commit.type === 'restored' || commit.changes.some((change) => change.table === 'nodes')) {
        this.#markDirty()
      }
    })
    try {
      while (!this.#stopped()) {
        this.#dirty = false
        const isPending = await this.#queue.run(() => this.#runNextStep())
        if (isPending !== undefined) await this.#wait(isPending)
      }
    } finally {
      unsubscribe()
    }
  }

  /** Runs `operation` between two steps, so that the membership does not change while it runs. */
  exclusive<T>(operation: () => Promise<T>): Promise<T> {
    return this.#queue.run(operation)
  }

  /**
   * Runs one step and returns undefined. If no step may run now, returns whether any are waiting or
   * held back.
   */
  async #runNextStep(): Promise<boolean | undefined> {
    const { step, isPending } = this.#plan()
    if (step === undefined) return isPending
    await this.#attempt(step)
    return undefined
  }

  #stopped(): boolean {
    return this.#stop.signal.aborted
  }

  #markDirty(): void {
    this.#dirty = true
    this.#idleWaits = 0
    this.#wake?.()
  }

  /** Returns the step to run, and whether any steps are pending. */
  #plan(): { readonly step: RoleStep | undefined; readonly isPending: boolean } {
    const { raft, store, clock, isBehind } = this.#components
    const nodes = store.list('nodes')
    const group: Group = {
      servers: raft.configuration.servers,
      self: this.#self,
      progressOf: (id) => (isBehind(id) ? undefined : raft.progressOf(id)),
    }
    const pending = new Set(roleSteps(nodes, group).map(keyOf))
    for (const key of this.#backoffs.keys()) if (!pending.has(key)) this.#backoffs.delete(key)
    const nowMs = clock.monotonicMs()
    const step = nextRoleStep(nodes, group, (candidate) => {
      return (this.#backoffs.get(keyOf(candidate))?.untilMs ?? nowMs) > nowMs
    })
    return { step, isPending: pending.size > 0 }
  }

  /**
   * Waits until the nodes change. If steps are pending, the wait is limited to a backoff interval.
   */
  async #wait(isPending: boolean): Promise<void> {
    if (this.#dirty || this.#stopped()) return
    const woken = Promise.withResolvers<void>()
    this.#wake = woken.resolve
    const onTimeout = (): void => {
      this.#idleWaits += 1
      woken.resolve()
    }
    const pauseMs = backoffMs(this.#idleWaits, { minMs: ROLE_RETRY_MIN_MS, maxMs: ROLE_RETRY_MS })
    const timer = isPending ? this.#components.clock.after(pauseMs, onTimeout) : undefined
    await woken.promise
    timer?.cancel()
    this.#wake = undefined
  }

  async #attempt(step: RoleStep): Promise<void> {
    try {
      await this.#runStep(step)
      this.#backoffs.delete(keyOf(step))
      this.#idleWaits = 0
    } catch (error) {
      if (this.#stopped()) return
      if (!isSwarmError(error)) throw error
      // OUT_OF_SEQUENCE needs no backoff: a concurrent write changed the node's record, and this
      // replica already has the new version.
      if (!isSwarmError(error, 'OUT_OF_SEQUENCE')) this.#backOff(step, errorText(error))
    }
  }

  #backOff(step: RoleStep, reason: string): void {
    const { clock, log } = this.#components
    const key = keyOf(step)
    if (this.#backoffs.get(key)?.reason !== reason) {
      const fields = { step: step.type, node: targetNodeId(step), err: reason }
      log.warn(fields, 'membership change failed, will retry')
    }
    this.#backoffs.set(key, { untilMs: clock.monotonicMs() + ROLE_RETRY_MS, reason })
  }

  async #runStep(step: RoleStep): Promise<void> {
    const { raft, store, keys, proposer, log } = this.#components
    const { signal } = this.#stop
    const options = { signal, timeoutMs: ROLE_CHANGE_TIMEOUT_MS }
    switch (step.type) {
      case 'certify':
        await proposer.propose(keys.certify(store, step.node), { signal })
        return
      case 'uncertify':
        await proposer.propose([withoutCertificate(step.node)], { signal })
        return
      case 'addLearner':
        await raft.addLearner(step.node.id, step.node.peerId, options)
        break
      case 'addVoter':
        await raft.addVoter(step.node.id, step.node.peerId, options)
        break
      case 'demoteVoter':
        await raft.demoteVoter(step.id, options)
        break
      case 'removeServer':
        await raft.removeServer(step.id, options)
        break
      case 'transfer':
        await raft.transferLeadership(undefined, options)
        break
      default:
        step satisfies never
    }
    log.info({ step: step.type, node: targetNodeId(step) }, 'membership changed')
  }
}

/**
 * Returns the action that removes a node's certificate. Its data key is removed separately
 * (`resealing.ts`).
 */
function withoutCertificate({ meta, certificate: _old, ...object }: Node): UpdateAction {
  return { type: 'update', table: 'nodes', object, version: meta.version }
}

function keyOf(step: RoleStep): string {
  return `${step.type} ${targetNodeId(step) ?? ''}`
}
