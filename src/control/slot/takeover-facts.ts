/** The facts about what a pair has done by itself, which the store has to follow. */
import { pairReportOf, partnerOf, type Pair } from '../../store/specs/standby.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Task, TaskStandby } from '../../store/tables/tasks.ts'
import { promotedService } from '../model/canaries.ts'
import { isUsable } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { isServing } from '../state/slots.ts'
import { takeoverDueMs, type PairedSlot } from '../state/pair-state.ts'
import { dataOfPair, recordsAfterPair, recordsAfterTakeover } from '../volumes/pair-volumes.ts'
import { StandbyPlacement } from '../scheduler/standby-placement.ts'
import { isUnassigned } from '../model/task-state.ts'
import { relocationOf, type Relocation } from './data-facts.ts'

export class TakeoverFacts implements PairedSlot {
  readonly pair: Pair
  readonly slot: Slot
  readonly standby: Task
  /** The latest turn that either node has reported. */
  readonly turn: number
  /** The tasks that should run on the pair's nodes, and those on a third node or on none. */
  readonly members: readonly Task[]
  readonly rivals: readonly Task[]
  readonly #context: ServiceContext

  constructor(context: ServiceContext, { pair, slot, standby }: PairedSlot) {
    const isInPair = ({ nodeId }: Task): boolean => partnerOf(pair, nodeId) !== undefined
    const turns = slot.all.filter(isInPair).map((task) => pairReportOf(task, pair.id)?.turn ?? 0)
    this.#context = context
    this.pair = pair
    this.slot = slot
    this.standby = standby
    this.turn = Math.max(pair.turn, ...turns)
    this.members = slot.live.filter(isInPair)
    this.rivals = slot.live.filter((task) => !isInPair(task))
  }

  /** Whether the slot now runs, or has its data, on a third node. */
  get isOvertaken(): boolean {
    const { plan } = this.#context
    if (this.rivals.some((task) => isServing(plan, task))) return true
    // The record stays behind if a standby takes over with an earlier spec that has no volumes.
    const data = dataOfPair(plan, this.standby)
    return data !== undefined && (data.hasChoice || !partnerOf(this.pair, data.current.nodeId))
  }

  get finalRecords(): SlotVolumes[] {
    return recordsAfterPair(this.#context.plan, this)
  }

  /** Whether a successor that has not run yet must give way, because one of the pair is back. */
  isDisplaced(task: Task): boolean {
    const [{ plan }, { primaryNodeId }] = [this.#context, this.pair]
    if (takeoverDueMs(plan, this) !== undefined) return !isUnassigned(task)
    const node = plan.get('nodes', primaryNodeId)
    if (node === undefined || !isUsable(node)) return false
    const hasTask = this.slot.live.some(({ nodeId }) => nodeId === primaryNodeId)
    return hasTask && task.meta.createdVersion <= (node.status.sinceIndex ?? 0)
  }

  /** Returns the records once `primary` has taken over, and what that means for the slot's jobs. */
  dataAfter(primary: Task): Relocation {
    const { plan, service } = this.#context
    const records = recordsAfterTakeover(plan, primary)
    const jobs = records.filter(({ serviceId }) => serviceId !== service.id)
    return { ...relocationOf(plan, jobs), records }
  }

  /**
   * Returns a standby for a former primary that has no task left. Even on an unsuitable node, it
   * keeps a primary that has not reported from being replaced.
   */
  standbyFor(primary: Task, mark: TaskStandby): Task | undefined {
    const { primaryNodeId: nodeId } = this.pair
    // The node need not be a canary node. If it is, the standby is updated later.
    const service = promotedService(this.#context.service)
    const placement = new StandbyPlacement({ ...this.#context, service }, primary)
    return placement.hasCapacityOn(nodeId) ? placement.standbyOn(nodeId, mark) : undefined
  }
}
