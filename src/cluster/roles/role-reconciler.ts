/**
 * Makes Raft's membership follow the nodes' desired roles; runs on the leader. One step at a time,
 * each through the log; which ones, in which order, and which have to wait is `role-steps.ts`. A
 * step that fails is held back for a while, so that a node in trouble does not keep the others
 * waiting.
 *
 *   nodes changed ──► take what may be taken ──► nothing wanted: wait for the next change
 *        ▲                                 └──► some wait or are held: look again soon ─┐
 *        └──────────────────────────────────────────────────────────────────────────────┘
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
import { nextRoleStep, roleSteps, subjectOf } from './role-steps.ts'
import type { Group, RoleStep } from './role-steps.ts'

/** What of Raft changes membership. */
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
  /** Whether a member has no link or cannot read the log: then it cannot help to commit. */
  readonly isBehind: (nodeId: string) => boolean
  readonly keys: Pick<ClusterKeys, 'certify'>
  readonly clock: Clock
  readonly log: Logger
}

/** A step that failed. */
interface Hold {
  /** Monotonic milliseconds; not tried before. */
  readonly untilMs: number
  /** Why, so that the same failure is logged once. */
  readonly reason: string
}

/** Runs while this node leads. */
export class RoleReconciler {
  readonly #components: Components
  readonly #self: string
  readonly #stop = new AbortController()
  /** Of steps that are still wanted, by {@link findKey}. */
  readonly #held = new Map<string, Hold>()
  readonly #turns = new SerialQueue()
  #running: Promise<void> | undefined
  #wake: (() => void) | undefined
  /** The nodes changed since they were looked at. */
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
    const undo = this.#components.store.onCommit((commit) => {
      if (commit.type === 'restored' || commit.changes.some((change) => change.table === 'nodes')) {
        this.#mark()
      }
    })
    try {
      while (!this.#stopped()) {
        this.#dirty = false
        const isPending = await this.#turns.run(() => this.#next())
        if (isPending !== undefined) await this.#rest(isPending)
      }
    } finally {
      undo()
    }
  }

  /** Runs `work` between two steps, so that the membership stays as it is meanwhile. */
  exclusive<T>(work: () => Promise<T>): Promise<T> {
    return this.#turns.run(work)
  }

  /** Takes a step; if none may be taken, says whether there are others that wait or are held. */
  async #next(): Promise<boolean | undefined> {
    const { step, isPending } = this.#look()
    if (step === undefined) return isPending
    await this.#attempt(step)
    return undefined
  }

  #stopped(): boolean {
    return this.#stop.signal.aborted
  }

  #mark(): void {
    this.#dirty = true
    this.#idleWaits = 0
    this.#wake?.()
  }

  /** The step to take, and whether there are others that wait or are held. */
  #look(): { readonly step: RoleStep | undefined; readonly isPending: boolean } {
    const { raft, store, clock, isBehind } = this.#components
    const nodes = store.list('nodes')
    const group: Group = {
      servers: raft.configuration.servers,
      self: this.#self,
      progressOf: (id) => (isBehind(id) ? undefined : raft.progressOf(id)),
    }
    const wanted = new Set(roleSteps(nodes, group).map(keyOf))
    for (const key of this.#held.keys()) if (!wanted.has(key)) this.#held.delete(key)
    const nowMs = clock.monotonicMs()
    const step = nextRoleStep(nodes, group, (one) => {
      return (this.#held.get(keyOf(one))?.untilMs ?? nowMs) > nowMs
    })
    return { step, isPending: wanted.size > 0 }
  }

  /** Until the nodes change; if something is pending, only for a while. */
  async #rest(isPending: boolean): Promise<void> {
    if (this.#dirty || this.#stopped()) return
    const woken = Promise.withResolvers<void>()
    this.#wake = woken.resolve
    const lookAgain = (): void => {
      this.#idleWaits += 1
      woken.resolve()
    }
    const pauseMs = backoffMs(this.#idleWaits, { minMs: ROLE_RETRY_MIN_MS, maxMs: ROLE_RETRY_MS })
    const timer = isPending ? this.#components.clock.after(pauseMs, lookAgain) : undefined
    await woken.promise
    timer?.cancel()
    this.#wake = undefined
  }

  async #attempt(step: RoleStep): Promise<void> {
    try {
      await this.#take(step)
      this.#held.delete(keyOf(step))
      this.#idleWaits = 0
    } catch (error) {
      if (this.#stopped()) return
      if (!isSwarmError(error)) throw error
      // Somebody else wrote the node's record: its next version is here already.
      if (!isSwarmError(error, 'OUT_OF_SEQUENCE')) this.#hold(step, errorText(error))
    }
  }

  #hold(step: RoleStep, reason: string): void {
    const { clock, log } = this.#components
    const key = keyOf(step)
    if (this.#held.get(key)?.reason !== reason) {
      const fields = { step: step.type, node: subjectOf(step), err: reason }
      log.warn(fields, 'membership change failed, will retry')
    }
    this.#held.set(key, { untilMs: clock.monotonicMs() + ROLE_RETRY_MS, reason })
  }

  async #take(step: RoleStep): Promise<void> {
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
    log.info({ step: step.type, node: subjectOf(step) }, 'membership changed')
  }
}

/** The data key goes by itself (`resealing.ts`). */
function withoutCertificate({ meta, certificate: _old, ...object }: Node): UpdateAction {
  return { type: 'update', table: 'nodes', object, version: meta.version }
}

function keyOf(step: RoleStep): string {
  return `${step.type} ${subjectOf(step) ?? ''}`
}
