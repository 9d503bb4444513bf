/**
 * The state of slots and their tasks, and the creation of new tasks. A slot is *occupied* while it
 * has a task that should run, or while its newest task has ended and the restart policy allows no
 * successor.
 */
import { features } from '../../store/features.ts'
import { effectiveTemplate } from '../../store/specs/job-schedule.ts'
import {
  initialRestarts,
  successorRestarts,
  shouldRestart,
} from '../../store/specs/restart-policy.ts'
import { isTakingOver } from '../../store/specs/task-handover.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { promotedService } from '../model/canaries.ts'
import { isDown, isDrained, isLost } from '../model/node-condition.ts'
import { isJob, iterationOf } from '../model/service-mode.ts'
import { siteOfSlot } from '../model/site-slots.ts'
import { bySlotOrder, type Slot } from '../model/slot-index.ts'
import { newTaskContract } from '../model/task-contract.ts'
import { shouldRun, hasFailed } from '../model/task-state.ts'
import { isSameTemplate } from '../model/task-template.ts'
import { hasStarted } from '../model/task-volumes.ts'
import type { Plan, Writable } from '../plan/plan.ts'
import { pairedSlot } from './pair-state.ts'

/** Returns all slots of the service that are not being removed, ordered by number. */
export function listSlots(plan: Plan, service: Service): Slot[] {
  const slots = plan.slots.list(service.id).filter(({ tasks }) => tasks.length > 0)
  return slots.toSorted(bySlotOrder)
}

/** Whether the task has done its work, and will not be restarted. */
export function hasCompleted(task: Task): boolean {
  return task.status.state === 'complete' && !shouldRestart(task)
}

/**
 * Returns the slot's newest task if the slot has no live task and that task has finished
 * permanently. The finished task keeps the slot occupied.
 */
export function finishedTask(slot: Slot): Task | undefined {
  const newest = slot.tasks.at(-1)
  if (slot.live.length > 0 || newest === undefined) return undefined
  // A drain may have prepared a successor with the same spec, which was then dropped.
  const started = slot.tasks.findLast((task) => task.handover === undefined || hasStarted(task))
  const isFinal = started !== newest && started !== undefined && hasCompleted(started)
  if (isFinal && isSameTemplate(started.spec, newest.spec)) return started
  // An old task that was restarted during a download is newer than the task that took over from it.
  const last =
    slot.tasks.findLast(({ handover, specVersion, status }) => {
      return (
        handover !== undefined && specVersion > newest.specVersion && status.state === 'complete'
      )
    }) ?? newest
  const hasEndedByItself = last.status.state === 'complete' || hasFailed(last)
  return hasEndedByItself && !shouldRestart(last) ? last : undefined
}

/** Returns the tasks that keep the slot occupied. */
export function occupants(slot: Slot): readonly Task[] {
  const finished = finishedTask(slot)
  return finished === undefined ? slot.live : [finished]
}

/** Whether the slot is occupied, and so needs no new task. */
export function isOccupied(slot: Slot): boolean {
  return slot.live.length > 0 || finishedTask(slot) !== undefined
}

/**
 * Whether the task may still be running although its node is down. It is possible that only the
 * daemon is offline. If the node returns before a successor is running, it keeps the task.
 */
export function maySurviveOutage(plan: Plan, task: Task): boolean {
  if (!shouldRun(task) || !(isProbablyRunning(plan, task) || isPairPrimary(plan, task)))
    return false
  return isDown(plan, task.nodeId) && !isDrained(plan, task.nodeId)
}

/** The turn decides whether such a task runs, whatever its node last reported. */
function isPairPrimary(plan: Plan, task: Task): boolean {
  return (
    task.desiredState === 'running' && pairedSlot(plan, task)?.pair.primaryNodeId === task.nodeId
  )
}

/** A task that needed nothing more from the leader has started since its node's last report. */
function isProbablyRunning({ store }: Plan, task: Task): boolean {
  const { state, err } = task.status
  if (state === 'starting') return features(store).returningNodes
  return state === 'running' || (state === 'ready' && err === undefined && isTakingOver(task))
}

/** Whether the task is running on a usable node, as far as the leader knows. */
export function isServing(plan: Plan, task: Task): boolean {
  return task.status.state === 'running' && !isLost(plan, task)
}

/** Whether the task has been told to stop, or is about to be. */
export function isStopping(store: Pick<StoreView, 'get'>, task: Task): boolean {
  return !shouldRun(task) || store.get('services', task.serviceId) === undefined
}

const NO_PORTS: Task['ports'] = []

/** The fields of a new task that do not come from its service. */
export interface TaskSeed {
  /** By default, a new ID is generated. */
  readonly id?: string
  readonly number: number
  readonly nodeId: string
  readonly desiredState: 'ready' | 'running'
  readonly predecessor?: Task | undefined
  readonly attempt?: number
  readonly handover?: Task['handover']
  readonly lateSince?: number
  /** Set if the task may have a spec that has not been promoted (`model/canaries.ts`). */
  readonly mayBeCanary?: boolean
}

/** Builds a pending task from the service's current spec, without adding it to the plan. */
export function buildTask(plan: Plan, source: Service, seed: TaskSeed): Task {
  const service = seed.mayBeCanary === true ? source : promotedService(source)
  const id = seed.id ?? plan.newId()
  const task: Writable<Task> = {
    id,
    serviceId: service.id,
    slot: seed.number,
    nodeId: seed.nodeId,
    spec: service.scheduleStatus ? effectiveTemplate(service.spec) : service.spec.TaskTemplate,
    specVersion: service.specVersion,
    serviceName: service.spec.Name,
    desiredState: seed.desiredState,
    status: plan.status('pending', 'pending task scheduling'),
    ports: service.endpoint?.ports ?? NO_PORTS,
    attempt: seed.attempt ?? 0,
    meta: plan.newMeta(),
  }
  // Spreading the optional fields instead would double the cost of creating a task.
  if (isJob(service.spec)) task.jobIteration = iterationOf(service)
  if (seed.predecessor !== undefined) task.predecessor = seed.predecessor.id
  if (seed.handover !== undefined) task.handover = seed.handover
  if (seed.lateSince !== undefined) task.lateSince = seed.lateSince
  if (service.siteSlots !== undefined) setSite(plan, task)
  setRestartCounters(plan, task, seed)
  const logDriver = defaultLogDriver(plan, service)
  if (logDriver !== undefined) task.logDriver = logDriver
  const partition = newTaskContract(plan.store, service.spec, id)
  if (partition !== undefined) task.partition = partition
  return task
}

/** The service's current label decides, even if the task is built from an earlier spec. */
export function setSite(plan: Plan, task: Writable<Task>): void {
  const service = plan.get('services', task.serviceId)
  const site = service && siteOfSlot(plan, service, task.slot)
  if (site !== undefined) task.site = site
}

function defaultLogDriver({ store }: Plan, { spec }: Service): Task['logDriver'] {
  const hasOwnDriver = (spec.TaskTemplate.LogDriver ?? undefined) !== undefined
  if (hasOwnDriver || !features(store).defaultLogDriver) return undefined
  return store.cluster()?.spec.TaskDefaults?.LogDriver ?? undefined
}

/** A replacement that is not a new attempt inherits its predecessor's counters unchanged. */
function setRestartCounters(plan: Plan, task: Writable<Task>, { predecessor }: TaskSeed): void {
  let restarts: Task['restarts']
  if (task.attempt === 0 || predecessor === undefined) {
    restarts = initialRestarts(task.spec.RestartPolicy, features(plan.store))
  } else {
    const { attempt, interruptions } = predecessor
    restarts = task.attempt > attempt ? successorRestarts(predecessor) : predecessor.restarts
    if (interruptions !== undefined) task.interruptions = interruptions
  }
  if (restarts !== undefined) task.restarts = restarts
}
