/** Runs `repair-plan.ts` on the leader, and measures its delays on the monotonic clock. */
import type { ClockAndLog } from '../../base/components.ts'
import { risksData, roleDependents } from '../../control/commands/role-dependents.ts'
import { managerTarget } from '../../store/specs/manager-target.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Proposer, UpdateAction } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { PROMOTION_BEHIND_MAX, ROLE_RETRY_MS } from '../limits.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import { planRepair, returnedCandidates, type Repair, type RepairFacts } from './repair-plan.ts'
import { votersOf } from './votes.ts'

/** Leaves a user time to promote one node after demoting another. */
const GROWTH_DELAY_MS = 60_000
const PROMOTION_TIMEOUT_MS = 300_000
/** Each attempt replaces the data key, so a candidate that was too slow is skipped this long. */
const LATE_HOLD_MS = 3_600_000
/** Raft's progress and tasks do not wake the loop, so it polls while a repair may become due. */
const POLL_MS = 5_000

const AUDITED_COMMANDS: Readonly<Record<Repair['type'], string>> = {
  promote: 'promote candidate',
  complete: 'replace manager',
  cancel: 'cancel promotion',
  retire: 'retire manager',
}

interface Components extends ClockAndLog {
  readonly raft: Pick<SwarmRaft, 'configuration' | 'progressOf'>
  readonly store: StoreView
  readonly proposer: Proposer
  readonly isBehind: (nodeId: string) => boolean
}

/** One instance serves all of a node's terms, so elections cannot postpone a repair forever. */
export class ManagerRepair {
  readonly #components: Components
  readonly #self: string
  /** When this node first saw each current outage, return, promotion or shortage. */
  #sinceMs = new Map<string, number>()
  /** By node ID, when a candidate that was too slow may be tried again. */
  readonly #heldUntilMs = new Map<string, number>()

  constructor(components: Components, self: string) {
    this.#components = components
    this.#self = self
  }

  /** Returns the milliseconds until the next pass. */
  async pass(signal: AbortSignal): Promise<number> {
    const { raft, proposer, log } = this.#components
    signal.throwIfAborted()
    if (raft.configuration.joint) return ROLE_RETRY_MS
    const facts = this.#observe()
    const repair = planRepair(facts)
    if (repair !== undefined) {
      const origin = { user: '', command: AUDITED_COMMANDS[repair.type], nodeId: this.#self }
      await proposer.propose(repair.nodes.map(updateAction), { signal, origin })
      const nodes = repair.nodes.map(({ id }) => id)
      log.info({ step: repair.type, nodes }, 'changed roles to maintain the number of managers')
    }
    if (facts.nodes.some(({ promotion }) => promotion !== undefined)) return ROLE_RETRY_MS
    return this.#sinceMs.size > 0 ? POLL_MS : Infinity
  }

  #observe(): RepairFacts {
    const { store, clock } = this.#components
    const nowMs = clock.monotonicMs()
    const nodes = store.list('nodes')
    const target = managerTarget(store)
    const { count = 0, timeoutMs = Infinity } = target ?? {}
    const managers = nodes.filter(({ spec }) => spec.Role === 'manager')
    const pending = managers.filter(({ promotion }) => promotion !== undefined)
    const shortage = ['shortage', ...managers.map(({ id }) => id)].join()
    const keys = [
      ...managers.filter(({ status }) => status.state === 'down').map(stateKey),
      ...returnedCandidates(nodes).map(stateKey),
      ...pending.map(promotionKey),
      ...(managers.length < count ? [shortage] : []),
    ]
    this.#sinceMs = new Map(keys.map((key) => [key, this.#sinceMs.get(key) ?? nowMs]))
    const ageMs = (key: string): number => nowMs - (this.#sinceMs.get(key) ?? Infinity)
    for (const [id, untilMs] of this.#heldUntilMs) {
      if (untilMs <= nowMs) this.#heldUntilMs.delete(id)
    }
    for (const node of pending) {
      if (ageMs(promotionKey(node)) >= PROMOTION_TIMEOUT_MS)
        this.#heldUntilMs.set(node.id, nowMs + LATE_HOLD_MS)
    }
    return {
      nodes,
      target,
      voters: new Set(votersOf(this.#components)),
      isFollowing: ({ id }) => this.#isFollowing(id),
      hasLasted: (node) => ageMs(stateKey(node)) >= timeoutMs,
      isNeededAs: (role, group) => roleDependents(store, group, role).length > 0,
      risksData: (node) => risksData(store, node),
      isLate: ({ id }) => this.#heldUntilMs.has(id),
      mayGrow: ageMs(shortage) >= Math.min(GROWTH_DELAY_MS, timeoutMs),
    }
  }

  #isFollowing(id: string): boolean {
    const { raft, isBehind } = this.#components
    if (id === this.#self) return true
    const progress = isBehind(id) ? undefined : raft.progressOf(id)
    if (progress === undefined) return false
    return progress.mode !== 'snapshot' && progress.behind <= PROMOTION_BEHIND_MAX
  }
}

/** The index reveals changes of state that happened while this node was not leading. */
function stateKey({ id, spec, status }: Node): string {
  return `${spec.Role} ${status.state} ${id} ${status.sinceIndex}`
}

function promotionKey({ id, specVersion }: Node): string {
  return `promotion ${id} ${specVersion}`
}

function updateAction({ meta, ...object }: Node): UpdateAction {
  return { type: 'update', table: 'nodes', object, version: meta.version }
}
