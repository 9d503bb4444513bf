/** The facts about a replica that rebalancing has chosen for another node. */
import { rebalancesAutomatically } from '../../store/specs/service-labels.ts'
import type { RebalanceEntry } from '../../store/tables/rebalance-status.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import type { Slot } from '../model/slot-index.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { isServing } from '../state/slots.ts'
import { settingsOf, isInProgress } from '../model/update-settings.ts'
import { wouldFit } from '../scheduler/fit-check.ts'
import { shouldRun, hasFailed } from '../model/task-state.ts'
import { allowsNode } from '../volumes/partners.ts'

export interface Rebalance {
  readonly fromNodeId: string
  /** The task that is being replaced, for as long as it is serving. */
  readonly old: Task | undefined
  /** The task on the chosen node, unless it has been deleted. */
  readonly successor: Task | undefined
  /** Whether the request was withdrawn, or the service is being updated. */
  readonly isCancelled: boolean
  /** Until when the successor may be pending. Waiting a while limits the rate of retries. */
  readonly placeByMs: number
  /** Whether the successor never ran, or failed within the monitoring period, by its own fault. */
  readonly hasFailed: boolean
  /** Whether the old node has capacity for a successor of the task. */
  readonly fitsOnOldNode: (task: Task) => boolean
}

export function isRebalanceWanted({ spec, rebalanceRequest }: Service): boolean {
  return rebalanceRequest !== undefined || rebalancesAutomatically(spec.Labels)
}

/** Whether the entry of the rebalancing's status still needs attention. */
export function isOpen({ state }: RebalanceEntry): boolean {
  return state === 'moving' || state === 'returning'
}

export function findRebalance(context: ServiceContext, slot: Slot): Rebalance | undefined {
  const { plan, service, observations } = context
  const { rebalanceStatus: status, specVersion, spec } = service
  if (status?.state !== 'running') return undefined
  const entry = status.moves.find((each) => each.slot === slot.number && isOpen(each))
  if (entry === undefined) return undefined
  const { fromNodeId, oldTaskId, newTaskId } = entry
  const old = slot.live.find((task) => task.id === oldTaskId && isServing(plan, task))
  const successor = plan.get('tasks', newTaskId)
  const isUpdating =
    isInProgress(service.updateStatus?.state) ||
    !isAllocated(service) ||
    slot.live.some((task) => isDirty(plan, service, task))
  // The leader has not observed a task that this plan has created.
  const sinceMs = plan.store.get('tasks', newTaskId) && observations.firstSeenMs(newTaskId)
  return {
    fromNodeId,
    old,
    successor,
    isCancelled: isUpdating || !isRebalanceWanted(service),
    placeByMs: (sinceMs ?? plan.context.nowMs) + settingsOf(spec.UpdateConfig).monitorMs,
    hasFailed: entry.state === 'returning' || (!!successor && hasFailedEarly(context, successor)),
    fitsOnOldNode(task) {
      const next = { ...task, specVersion, spec: spec.TaskTemplate, nodeId: fromNodeId }
      const stopping = slot.tasks.filter((other) => !shouldRun(other))
      return wouldFit(plan, service, next, stopping)
    },
  }
}

function hasFailedEarly({ plan, service, observations }: ServiceContext, task: Task): boolean {
  if (!hasFailed(task) || !allowsNode(plan, service, task.nodeId, task.site)) return false
  return observations.hasEndedEarly(task.id, settingsOf(service.spec.UpdateConfig).monitorMs)
}
