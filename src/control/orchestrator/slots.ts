/**
 * Slots: the places of a service's tasks. A replicated service has numbered slots; a global one has
 * a slot for each node. A slot is *held* while some task in it is wanted, or its newest ended and
 * the restart policy wants no other.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates, isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { features } from '../../store/features.ts'
import { firstRestarts, restartsWith, wantsRestart } from '../../store/specs/restart-policy.ts'
import type { StoreView } from '../../store/view.ts'
import { isUnassigned, type Plan } from '../plan.ts'
import { isJob, iterationOf } from './service-mode.ts'

/** Tasks of one place. */
export interface Slot {
  /** Number of the slot, or id of the node for a global service. */
  readonly key: string
  readonly number: number
  /** The node that the slot stands for; empty in a replicated service. */
  readonly nodeId: string
  /** Oldest first; those that are to be removed left out. */
  readonly tasks: readonly Task[]
  /** Those of `tasks` that are wanted. */
  readonly live: readonly Task[]
}

/** The slots of `service` that have any task that `belongs`, in order of number. */
export function slotsOf(
  plan: Plan,
  service: Service,
  belongs: (task: Task) => boolean = () => true,
): Slot[] {
  const groups = new Map<string, Task[]>()
  for (const task of plan.tasksOfService(service.id)) {
    if (task.desiredState === 'remove' || !belongs(task)) continue
    const key = task.slot === 0 ? task.nodeId : String(task.slot)
    const group = groups.get(key)
    if (group === undefined) groups.set(key, [task])
    else group.push(task)
  }
  const slots = [...groups].map(([key, tasks]) => slotOf(key, tasks))
  return slots.toSorted((a, b) => a.number - b.number || (a.key < b.key ? -1 : 1))
}

function slotOf(key: string, tasks: Task[]): Slot {
  const sorted = tasks.toSorted(byAge)
  const number = sorted[0]?.slot ?? 0
  return {
    key,
    number,
    nodeId: number === 0 ? key : '',
    tasks: sorted,
    live: sorted.filter(isWanted),
  }
}

/** Orders tasks oldest first. */
export function byAge(a: Task, b: Task): number {
  return (
    a.meta.createdVersion - b.meta.createdVersion || a.attempt - b.attempt || (a.id < b.id ? -1 : 1)
  )
}

/** Whether the task is to run (or is to run after a delay). */
export function isWanted(task: Task): boolean {
  return compareTaskStates(task.desiredState, 'running') <= 0
}

/** Whether the task ended by itself and nothing is to follow. */
function isFinished(task: Task): boolean {
  const { state } = task.status
  const byItself = state === 'complete' || state === 'failed' || state === 'rejected'
  return byItself && !wantsRestart(task)
}

/** The task that keeps the slot although none is wanted: its newest, when it finished. */
export function finishedTask(slot: Slot): Task | undefined {
  const newest = slot.tasks.at(-1)
  if (slot.live.length > 0 || newest === undefined) return undefined
  return isFinished(newest) ? newest : undefined
}

/** Whether the slot needs no new task. */
export function isHeld(slot: Slot): boolean {
  return slot.live.length > 0 || finishedTask(slot) !== undefined
}

/** Whether the task's node can no longer be counted on: gone, down or drained. */
export function isLost(store: Pick<StoreView, 'get'>, task: Task): boolean {
  if (isUnassigned(task)) return false
  const node = store.get('nodes', task.nodeId)
  return node === undefined || !isUsable(node)
}

/**
 * Whether the task may run on although its node is down: its daemon may be away, and not what it
 * started. Should the node return before a successor runs, it keeps the task.
 */
export function mayComeBack(plan: Plan, task: Task): boolean {
  if (task.status.state !== 'running' || !isWanted(task)) return false
  const node = plan.get('nodes', task.nodeId)
  return node?.status.state === 'down' && node.spec.Availability !== 'drain'
}

/** Whether the task serves, as far as can be known. */
export function isServing(plan: Plan, task: Task): boolean {
  return task.status.state === 'running' && !isLost(plan, task)
}

/** Whether tasks may stay on the node. */
export function isUsable(node: Node): boolean {
  return node.status.state !== 'down' && node.spec.Availability !== 'drain'
}

/** Whether the task holds nothing any more, as far as can be known. */
export function hasStopped(store: Pick<StoreView, 'get'>, task: Task): boolean {
  if (isTerminal(task.status.state) || isUnassigned(task)) return true
  const node = store.get('nodes', task.nodeId)
  return node === undefined || node.status.state === 'down'
}

/** What a new task needs beyond its service. */
interface TaskSeed {
  readonly number: number
  readonly nodeId: string
  readonly desiredState: 'ready' | 'running'
  readonly predecessor?: Task | undefined
  readonly attempt?: number
}

/**
 * Makes a pending task from the service's current spec, if the plan has room for it and `others`
 * wishes; returns whether it has.
 */
export function maybeCreateTask(plan: Plan, service: Service, seed: TaskSeed, others = 0): boolean {
  const draft = {
    id: plan.newId(),
    serviceId: service.id,
    slot: seed.number,
    nodeId: seed.nodeId,
    spec: service.spec.TaskTemplate,
    specVersion: service.specVersion,
    serviceName: service.spec.Name,
    desiredState: seed.desiredState,
    status: plan.status('pending', 'pending task scheduling'),
    ports: service.endpoint?.ports ?? [],
    attempt: seed.attempt ?? 0,
    ...(isJob(service.spec) ? { jobIteration: iterationOf(service) } : {}),
    ...withoutUndefined({
      predecessor: seed.predecessor?.id,
      ...countedBefore(plan, service, seed),
      logDriver: defaultLogDriver(plan, service),
    }),
  }
  return plan.maybeCreateTask(draft, others)
}

function defaultLogDriver({ store }: Plan, { spec }: Service): Task['logDriver'] {
  const isOwn = (spec.TaskTemplate.LogDriver ?? undefined) !== undefined
  if (isOwn || !features(store).defaultLogDriver) return undefined
  return store.cluster()?.spec.TaskDefaults?.LogDriver ?? undefined
}

/** A task that takes another one's place without being a new attempt counts what that counted. */
function countedBefore(
  plan: Plan,
  service: Service,
  { attempt = 0, predecessor }: TaskSeed,
): Partial<Pick<Task, 'restarts' | 'interruptions'>> {
  if (attempt === 0 || predecessor === undefined) {
    const policy = service.spec.TaskTemplate.RestartPolicy
    return withoutUndefined({ restarts: firstRestarts(policy, features(plan.store)) })
  }
  const { interruptions } = predecessor
  const isNew = attempt > predecessor.attempt
  const restarts = isNew ? restartsWith(predecessor) : predecessor.restarts
  return withoutUndefined({ restarts, interruptions })
}
