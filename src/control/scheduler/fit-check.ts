/**
 * Predicts whether a task could be scheduled. A rolling update checks this before it waits for a
 * new task, stops an old task to make room for it, or continues with the next slot.
 */
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { withTaskAddresses } from '../allocator/networks.ts'
import type { Plan } from '../plan/plan.ts'
import { type TaskRequirements, buildRequirements } from './requirements.ts'
import { findHome } from './volume-placement.ts'
import { LOAD_FILTERS, fitsOn, passes } from './filters.ts'
import { measureNode, usagesFor } from '../plan/measure-node.ts'
import type { NodeUsage } from '../plan/node-usage.ts'

/** Checks the tasks of one service against one state of the plan. */
export class FitCheck {
  readonly #plan: Plan
  readonly #service: Service
  /** Spec version and site → whether any node has capacity. Thousands of slots may ask. */
  readonly #hasCapacity = new Map<string, boolean>()

  constructor(plan: Plan, service: Service) {
    this.#plan = plan
    this.#service = service
  }

  /** Whether any node would accept `task`, assuming that the tasks in `stopped` have ended. */
  wouldFit(task: Task, stopped: readonly Task[] = []): boolean {
    const plan = this.#plan
    const freesAddress = stopped.some(({ networks = [] }) => networks.length > 0)
    const attachments = freesAddress ? [] : (this.#service.endpoint?.networks ?? [])
    if (typeof withTaskAddresses(plan, attachments) === 'string') return false
    const requirements = buildRequirements(task, this.#service, plan.store)
    const home = findHome(plan, this.#service, task)
    if (home !== undefined) {
      const usage = this.#usageWithout(home.nodeId, stopped)
      return home.obstacle === undefined && !!usage && passes(LOAD_FILTERS, requirements, usage)
    }
    const accepts = (nodeId: string): boolean => {
      const usage = this.#usageWithout(nodeId, stopped)
      return usage !== undefined && fitsOn(requirements, usage)
    }
    if (task.nodeId !== '') return accepts(task.nodeId)
    return stopped.some(({ nodeId }) => accepts(nodeId)) || this.#anyNodeHasCapacity(requirements)
  }

  /** Whether a new task could only get an address once the tasks in `running` have ended. */
  lacksAddress(running: readonly Task[]): boolean {
    const plan = this.#plan
    return (
      typeof withTaskAddresses(plan, this.#service.endpoint?.networks ?? []) === 'string' ||
      running.some(({ nodeId }) => plan.allocations.usageOf(nodeId)?.hasFreeAddress === false)
    )
  }

  #anyNodeHasCapacity(requirements: TaskRequirements): boolean {
    const { allocations } = this.#plan
    const { task } = requirements
    const key = `${task.specVersion}/${task.site ?? ''}`
    const known = this.#hasCapacity.get(key)
    if (known !== undefined) return known
    // The nodes on which the plan stops tasks are measured as they will be once it is committed.
    const changed = [...allocations.nodeIds()].flatMap((id) => this.#usageWithout(id, []) ?? [])
    const hasCapacity = [...changed, ...usagesFor(this.#plan, task)].some((usage) =>
      fitsOn(requirements, usage),
    )
    this.#hasCapacity.set(key, hasCapacity)
    return hasCapacity
  }

  #usageWithout(nodeId: string, stopped: readonly Task[]): NodeUsage | undefined {
    const node = this.#plan.get('nodes', nodeId)
    return (
      node && measureNode(this.#plan, node, (task) => stopped.every(({ id }) => id !== task.id))
    )
  }
}

/** Checks a single task. See {@link FitCheck.wouldFit}. */
export function wouldFit(
  plan: Plan,
  service: Service,
  task: Task,
  stopped?: readonly Task[],
): boolean {
  return new FitCheck(plan, service).wouldFit(task, stopped)
}
