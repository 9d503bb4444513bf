/** Finds out from the store how far a service has got. The rules are in `readiness.ts`. */
import { shownTasks } from '../../store/specs/standby.ts'
import { acceptsNewTasks } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, slotKey, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { serviceOnNode } from '../model/canaries.ts'
import { isEligible } from '../model/eligible-nodes.ts'
import { isLost, isUsable } from '../model/node-condition.ts'
import { completedCount, isGlobal, isJob } from '../model/service-mode.ts'
import { slotsAt } from '../model/site-slots.ts'
import { buildSlot, slotKeyOf, type SlotKey } from '../model/slot-index.ts'
import { byAge, shouldRun } from '../model/task-state.ts'
import { isUpToDate } from './outdated-tasks.ts'
import {
  judgeReadiness,
  type Readiness,
  type ReadinessFacts,
  type SlotOutcome,
} from './readiness.ts'
import { countOf, totalCount } from './site-state.ts'
import { finishedTask } from './slots.ts'

export interface ServiceState extends Readiness {
  /** The healthy tasks of any version. `running` counts only those of the current one. */
  readonly serving: readonly Task[]
  /** The tasks of any version that have ended by themselves, and will not be restarted. */
  readonly finished: readonly Task[]
  /** Whether it has completed for good, unlike a server that is restarted after each exit. */
  readonly isFinished: boolean
}

/**
 * With a `site`, only that site's slots count, and a task is current if it has the spec that
 * applies on its node. A site without canaries therefore does not wait for their promotion.
 */
export function serviceState(
  store: StoreView,
  service: Service,
  site?: string,
  tasks: readonly Task[] = shownTasks(tasksAt(store, service, site)),
): ServiceState {
  const { spec } = service
  const isCurrent = (task: Task): boolean => {
    const node = site === undefined ? undefined : store.get('nodes', task.nodeId)
    return isUpToDate(store, site === undefined ? service : serviceOnNode(service, node), task)
  }
  const histories = Map.groupBy(isJob(spec) ? tasks.filter(isCurrent) : tasks, slotKeyOf)
  const slots = new Map<SlotKey, SlotOutcome>()
  const finished: Task[] = []
  let completed = 0
  for (const [key, history] of histories) {
    const { task, result } = examineSlot(store, history.toSorted(byAge), isCurrent)
    if (task && !shouldRun(task)) finished.push(task)
    if (task && isCurrent(task)) slots.set(key, { taskId: task.id, state: outcomeOf(store, task) })
    if (result?.status.state === 'complete' && isCurrent(result)) completed += 1
  }
  if (isJob(spec)) completed = completedCount(service, tasks)
  const desired =
    site === undefined ? desiredCount(store, service, slots, histories) : countOf(spec)
  const facts = { spec, phase: phaseOf(service), update: service.updateStatus }
  const readiness = judgeReadiness({ ...facts, slots: [...slots.values()], desired, completed })
  return {
    ...readiness,
    serving: tasks.filter((task) => isServing(store, task)),
    finished,
    isFinished: readiness.isCompleted && (isJob(spec) || !tasks.some(shouldRun)),
  }
}

/** Returns the tasks of a site's slots, or all tasks if there is no site. */
export function tasksAt(store: StoreView, service: Service, site?: string): readonly Task[] {
  if (site === undefined) return store.find('tasks', 'serviceId', service.id)
  return slotsAt(store, service, site).flatMap((slot) =>
    store.find('tasks', 'slot', slotKey({ serviceId: service.id, slot })),
  )
}

function phaseOf({ awaitedVolumes, scheduleStatus, canary }: Service): ReadinessFacts['phase'] {
  if (awaitedVolumes !== undefined) return 'held'
  return scheduleStatus === undefined ? canary && 'canary' : 'scheduled'
}

/** Returns the task that represents a slot, and the task that holds its last result. */
function examineSlot(
  store: StoreView,
  history: readonly Task[],
  isCurrent: (task: Task) => boolean,
): Record<'task' | 'result', Task | undefined> {
  // Unlike `Slot.live`, this includes a standby that has taken over.
  const live = history.filter(shouldRun)
  const slot = live.length === 0 ? buildSlot(0, history) : undefined
  const finished = slot && finishedTask(slot)
  // The slot of a global service disappears with its node, but a job's completion does not.
  const counts = (task: Task): boolean =>
    task.nodeId === '' || isUsable(store.get('nodes', task.nodeId)) || isDone(task)
  if (finished !== undefined) {
    const task = finished.slot > 0 || counts(finished) ? finished : undefined
    return { task, result: task }
  }
  const current = live.filter((task) => isCurrent(task) && counts(task))
  return {
    task: current.findLast((task) => isServing(store, task)) ?? current.at(-1),
    // After a return to an earlier spec, that spec's old results are current again, but not last.
    result: history.findLast((task) => isTerminal(task.status.state) || !isCurrent(task)),
  }
}

/** Whether the task has completed its part of a job. */
function isDone({ jobIteration, status }: Task): boolean {
  return jobIteration !== undefined && status.state === 'complete'
}

function isServing(store: StoreView, task: Task): boolean {
  const { state, health } = task.status
  return state === 'running' && health !== 'unhealthy' && shouldRun(task) && !isLost(store, task)
}

function outcomeOf(store: StoreView, task: Task): SlotOutcome['state'] {
  if (isDone(task)) return 'succeeded'
  if (shouldRun(task)) return isServing(store, task) ? 'running' : 'starting'
  const { Condition: condition = 'any' } = task.spec.RestartPolicy ?? {}
  return task.status.state === 'complete' && condition !== 'any' ? 'succeeded' : 'failed'
}

/** A global service without a suitable node waits for one, so every active node counts. */
function desiredCount(
  store: StoreView,
  service: Service,
  slots: ReadonlyMap<SlotKey, SlotOutcome>,
  histories: ReadonlyMap<SlotKey, readonly Task[]>,
): number {
  if (!isGlobal(service.spec)) return totalCount(store, service)
  const active = store.list('nodes').filter(acceptsNewTasks)
  // A job does not return to a node on which its task was stopped.
  const visited = isJob(service.spec) ? histories : slots
  const awaited = active.filter((node) => !visited.has(node.id) && isEligible(store, service, node))
  return (service.jobStatus?.restored?.completed ?? slots.size + awaited.length) || active.length
}
