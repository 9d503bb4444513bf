/**
 * Plans the changed slots of the services that have or want standbys
 * (docs/internals/slot.md#standbys). It follows their pairs at the start of a pass, and looks after
 * their standbys at the end, when the ordinary tasks have taken the capacity that they need.
 */
import { at } from '../../base/assert.ts'
import { slotKey, type Task } from '../../store/tables/tasks.ts'
import type { Change } from '../../store/view.ts'
import { usagesFor } from '../plan/measure-node.ts'
import { serviceOfPair } from '../state/slot-spec.ts'
import { allowedStandbyDelayMs } from '../volumes/standby-rules.ts'
import type { Indexes } from '../plan/indexes.ts'
import type { Slot } from '../model/slot-index.ts'
import type { Plan } from '../plan/plan.ts'
import { applyToSlot, applyRule } from '../slot/apply.ts'
import { firstStep } from '../slot/decide.ts'
import { PairFacts, newStandby, type StandbyContext } from '../slot/pair-facts.ts'
import { TAKEOVER_RULES, STANDBY_RULES } from '../slot/rules.ts'
import { TakeoverFacts } from '../slot/takeover-facts.ts'
import { isPending, isReleased } from '../model/task-state.ts'
import type { Worklist } from '../plan/worklist.ts'
import { findDemands, type Demand } from '../scheduler/demands.ts'
import { pairedSlot } from '../state/pair-state.ts'
import { StandbyPlacement } from '../scheduler/standby-placement.ts'

type SlotId = Pick<Task, 'serviceId' | 'slot'>

export class StandbyPlanner {
  readonly #worklist: Worklist
  readonly #rankedNodesMax: number
  /** The slots whose standbys may need attention, by `slotKey`. */
  readonly #due = new Map<string, SlotId>()
  /** The slots that are looking for a node. */
  readonly #waiting = new Map<string, SlotId>()
  #mayHaveDemands = false
  #rankedNodes = 0

  constructor(worklist: Worklist, limits: { readonly rankedNodes: number }) {
    this.#worklist = worklist
    this.#rankedNodesMax = limits.rankedNodes
  }

  get hasWork(): boolean {
    return this.#due.size > 0 || this.#mayHaveDemands
  }

  onChange({ table, before, after }: Change, indexes: Indexes): void {
    // The constraints were not enforced on the task while it was a standby.
    if (table === 'tasks' && before?.standby && !after?.standby)
      this.#worklist.nodes.add(before.nodeId)
    if (indexes.standbys.size + this.#waiting.size === 0) return
    if (table === 'tasks' && before && isReleased(before, after)) this.#onRelease(before, indexes)
    const isRelevant =
      table === 'tasks'
        ? isReleased(before, after) || [before, after].some((task) => task && isPending(task))
        : table === 'nodes' || table === 'slotVolumes'
    if (!isRelevant) return
    this.#mayHaveDemands = true
    for (const [key, id] of this.#waiting) this.#due.set(key, id)
    this.#waiting.clear()
  }

  /** Returns whether it has changed anything. The rest of the pass must then be left out. */
  follow(plan: Plan): boolean {
    const { standbyServices, standbys } = plan.indexes
    if (standbyServices.size + standbys.size === 0) return false
    for (const nodeId of plan.changedIds('nodes')) this.onNode(nodeId, plan.indexes)
    for (const serviceId of new Set([...standbyServices, ...standbys.groups()])) {
      const service = plan.get('services', serviceId)
      for (const slot of this.#worklist.slotsOf(serviceId)) {
        if (service === undefined || typeof slot !== 'number') continue
        const id = { serviceId, slot }
        this.#due.set(slotKey(id), id)
        const paired = pairedSlot(plan, id)
        if (paired === undefined) continue
        const context = { plan, service, observations: plan.observations }
        applyToSlot(context, slot, firstStep(TAKEOVER_RULES, new TakeoverFacts(context, paired)))
      }
    }
    return plan.hasChanged('tasks') || plan.truncated
  }

  /** A primary's node may have no task left that would mark the slot. */
  onNode(nodeId: string, { standbysByPartner }: Indexes): void {
    for (const { serviceId, slot } of standbysByPartner.members(nodeId))
      this.#worklist.markSlot(serviceId, slot)
  }

  maintain(plan: Plan): void {
    if (!this.hasWork || !plan.hasCapacity()) return
    const demands = findDemands(plan)
    const contexts = new Map<string, StandbyContext | undefined>()
    this.#rankedNodes = 0
    for (const [key, id] of this.#due) {
      if (plan.truncated || this.#rankedNodes >= this.#rankedNodesMax) return
      if (this.#worklist.isMarked(id.serviceId)) continue
      this.#waiting.delete(key)
      const slot = plan.slots.get(id.serviceId, id.slot)
      const context = slot && (contexts.get(id.serviceId) ?? this.#context(plan, slot, demands))
      // In a canary phase, the spec depends on the slot.
      if (!plan.get('services', id.serviceId)?.canary) contexts.set(id.serviceId, context)
      if (plan.fitsAll(() => context && planStandby(context, slot))) this.#due.delete(key)
    }
    for (const demand of demands) this.#freeCapacity(plan, demand)
    this.#mayHaveDemands = plan.truncated
  }

  /** A drained primary yields to its standby once the other users of its volumes have stopped. */
  #onRelease({ nodeId, spec }: Task, indexes: Indexes): void {
    if (spec.ContainerSpec.Mounts !== undefined) this.onNode(nodeId, indexes)
  }

  #freeCapacity(plan: Plan, demand: Demand): void {
    if (plan.indexes.standbys.size === 0) return
    const factsOf = (standby: Task): PairFacts | undefined => {
      const paired = pairedSlot(plan, standby)
      const context = paired && this.#context(plan, paired.slot, [])
      return context && new PairFacts(context, paired)
    }
    const obstacles = demand.obstacles((standby) => {
      const { retireAtMs = Infinity } = factsOf(standby) ?? {}
      if (retireAtMs <= plan.context.nowMs) return true
      if (retireAtMs < Infinity) plan.requeueSlotAt(standby, retireAtMs)
      return false
    })
    for (const facts of obstacles.flatMap((standby) => factsOf(standby) ?? []))
      applyRule(plan, 'yield-standby', facts)
  }

  #context(plan: Plan, slot: Slot, demands: readonly Demand[]): StandbyContext | undefined {
    const task = at(slot.all, 0)
    const stored = plan.get('services', task.serviceId)
    if (stored === undefined) return undefined
    const service = serviceOfPair(plan, stored, slot)
    const context = { plan, service, observations: plan.observations }
    const TaskTemplate = plan.decrypted({ ...task, spec: service.spec.TaskTemplate }).spec
    const delayMs = allowedStandbyDelayMs(plan.store, { ...service.spec, TaskTemplate })
    const findNode = (primary: Task): string | undefined => {
      this.#rankedNodes += primary.site
        ? usagesFor(plan, primary).length
        : plan.allocations.nodeCount
      this.#waiting.set(slotKey(primary), { serviceId: service.id, slot: primary.slot })
      return new StandbyPlacement(context, primary).bestNodeId(demands)
    }
    return { ...context, delayMs, findNode }
  }
}

function planStandby(context: StandbyContext, slot: Slot): void {
  const { plan, service } = context
  const paired = pairedSlot(plan, { serviceId: service.id, slot: slot.number })
  const added = paired === undefined ? newStandby(context, slot) : undefined
  if (added !== undefined) applyRule(plan, 'add-standby', added)
  else if (paired !== undefined)
    applyToSlot(context, slot.key, firstStep(STANDBY_RULES, new PairFacts(context, paired)))
}
