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
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Loop, LoopContext } from '../../store/loops/loop.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Proposer, UpdateAction } from '../../store/transactions/transaction.ts'
import type { Change, StoreView } from '../../store/view.ts'
import type { ClusterKeys } from '../keys/cluster-keys.ts'
import { ROLE_CHANGE_TIMEOUT_MS, ROLE_RETRY_MIN_MS, ROLE_RETRY_MS } from '../limits.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import { nextRoleStep, roleSteps, targetNodeId, type Group, type RoleStep } from './role-steps.ts'
import type { ClockAndLog } from '../../base/components.ts'

const BACKOFF = { minMs: ROLE_RETRY_MIN_MS, maxMs: ROLE_RETRY_MS }

/** The subset of Raft that changes membership. */
export type RoleRaft = Pick<
  SwarmRaft,
  | 'configuration'
  | 'progressOf'
  | 'addLearner'
  | 'addVoter'
  | 'changeMembership'
  | 'demoteVoter'
  | 'removeServer'
  | 'transferLeadership'
>

interface Components extends ClockAndLog {
  readonly raft: RoleRaft
  readonly store: StoreView
  readonly proposer: Proposer
  /** Whether a member is disconnected or cannot read the log, and so cannot help to commit. */
  readonly isBehind: (nodeId: string) => boolean
  /** Runs a step while the swarm's format cannot change. */
  readonly exclusive: <T>(work: () => Promise<T>) => Promise<T>
  readonly keys: Pick<ClusterKeys, 'certify'>
}

/** The retry state of a step that failed. */
interface Backoff {
  /** The step is not retried before this time, in monotonic milliseconds. */
  readonly untilMs: number
  readonly error: SwarmError
}

export function roleLoop(components: Components, self: string): Loop {
  return {
    name: 'membership changes',
    runsOn: 'leader',
    isCore: true,
    wakesOn: ['nodes'],
    backoff: BACKOFF,
    load: (context) => new RoleReconciler({ ...components, ...context }, self),
  }
}

export class RoleReconciler {
  readonly #components: Components & LoopContext
  readonly #self: string
  /** Backoffs of failed steps that are still needed, by {@link keyOf}. */
  readonly #backoffs = new Map<string, Backoff>()
  /** Consecutive waits without a change; each one doubles the next wait. */
  #idleWaits = 0

  constructor(components: Components & LoopContext, self: string) {
    this.#components = components
    this.#self = self
  }

  onChange({ table }: Change): void {
    if (table === 'nodes') this.#idleWaits = 0
  }

  /** @throws the error of a step that is held back, once the other steps have run */
  async pass(): Promise<number> {
    const { exclusive, clock, requestPass } = this.#components
    const startMs = clock.monotonicMs()
    let isPending: boolean | undefined
    while (isPending === undefined) isPending = await exclusive(() => this.#runNextStep(startMs))
    if (!isPending) return Infinity
    const waitMs = backoffMs(this.#idleWaits++, BACKOFF)
    const held = this.#backoffs.values().find(({ untilMs }) => untilMs > startMs)
    if (held === undefined) return waitMs
    requestPass(Math.min(waitMs, held.untilMs - clock.monotonicMs()))
    throw held.error
  }

  /**
   * Runs one step and returns undefined. If no step may run now, returns whether any are waiting or
   * held back.
   */
  async #runNextStep(startMs: number): Promise<boolean | undefined> {
    this.#components.signal.throwIfAborted()
    const { step, isPending } = this.#plan(startMs)
    if (step === undefined) return isPending
    await this.#attempt(step)
    return undefined
  }

  /** Returns the next step of the pass that began at `startMs`, and whether any are pending. */
  #plan(startMs: number): { readonly step: RoleStep | undefined; readonly isPending: boolean } {
    const { raft, store, isBehind } = this.#components
    const nodes = store.list('nodes')
    const group: Group = {
      servers: raft.configuration.servers,
      self: this.#self,
      progressOf: (id) => (isBehind(id) ? undefined : raft.progressOf(id)),
    }
    const pending = new Set(roleSteps(nodes, group).map(keyOf))
    for (const key of this.#backoffs.keys()) if (!pending.has(key)) this.#backoffs.delete(key)
    const step = nextRoleStep(nodes, group, (candidate) => {
      return (this.#backoffs.get(keyOf(candidate))?.untilMs ?? startMs) > startMs
    })
    return { step, isPending: pending.size > 0 }
  }

  async #attempt(step: RoleStep): Promise<void> {
    try {
      await this.#runStep(step)
      this.#backoffs.delete(keyOf(step))
      this.#idleWaits = 0
    } catch (error) {
      if (!isSwarmError(error)) throw error
      // OUT_OF_SEQUENCE needs no backoff: a concurrent write changed the node's record, and this
      // replica already has the new version.
      if (error.code === 'OUT_OF_SEQUENCE') return
      this.#backoffs.set(keyOf(step), {
        untilMs: this.#components.clock.monotonicMs() + ROLE_RETRY_MS,
        error: new SwarmError(error.code, keyOf(step).trim(), { cause: error }),
      })
    }
  }

  async #runStep(step: RoleStep): Promise<void> {
    const { raft, store, keys, proposer, log, signal } = this.#components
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
      case 'replaceVoters':
        await raft.changeMembership(
          [
            ...step.to.map(
              ({ id, peerId }) => ({ type: 'addVoter', id, address: peerId }) as const,
            ),
            ...step.from.map(({ id }) => ({ type: 'demoteVoter', id }) as const),
          ],
          options,
        )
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
