/**
 * Rolling updates: replaces tasks whose template or ports differ from their service's spec, or
 * gives them other configs (`config-reload.ts`), a few slots at a time. The progress is read from
 * the tasks themselves, so a new leader goes on where the old one was; only delays and monitoring
 * begin anew.
 *
 *   (none) ─dirty─► updating ─all new, monitored─► completed
 *                      │ failures over the ratio
 *                      ├─pause────► paused ─new spec─► (none)
 *                      └─rollback─► rollback_started ─► rollback_completed │ rollback_paused
 *
 * A slot whose new task cannot be placed, or fails and may, holds up no other. Then only those are
 * taken on whose new tasks would be placed: what fits nowhere costs one slot, not all of them. And
 * where the new task only fits in the place of the old one, `start-first` stops that first.
 *
 * Source: swarmkit `manager/orchestrator/update/updater.go`, in its behaviour.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates, isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { TaskSpec, UpdateConfig } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { canReload, hasFailedReload, isReloading, maybeReload } from './config-reload.ts'
import { meetsConstraintTexts } from '../scheduler/constraints.ts'
import { isUnassigned, type Plan } from '../plan.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import type { ServiceContext } from './restarts.ts'
import { wouldFit } from '../scheduler/fit-check.ts'
import {
  finishedTask,
  hasStopped,
  isLost,
  isWanted,
  maybeCreateTask,
  slotsOf,
  type Slot,
} from './slots.ts'
import { isSameTemplate } from './task-template.ts'
import { awaitsVolumeOf } from '../volumes/volume-placement.ts'

/** How long a new task is watched when the configuration does not say: 5 s. */
const UPDATE_MONITOR_DEFAULT_MS = 5_000

const NANOSECONDS_PER_MS = 1_000_000

/** An update configuration with Docker's defaults filled in. */
interface Pace {
  readonly parallelism: number
  readonly delayMs: number
  readonly monitorMs: number
  readonly maxFailureRatio: number
  readonly failureAction: 'pause' | 'continue' | 'rollback'
  readonly order: 'stop-first' | 'start-first'
}

/** How far one slot is. */
interface SlotProgress {
  readonly slot: Slot
  readonly outdated: readonly Task[]
  readonly fresh: readonly Task[]
  /**
   * `blocked`: the new task waits for the place of the old one. `stuck`: it fits nowhere.
   */
  readonly state: 'dirty' | 'busy' | 'blocked' | 'stuck' | 'done'
}

/** Takes the update of a service one step on. */
export function planUpdate(context: ServiceContext): void {
  const { plan, service } = context
  if (!isAllocated(service)) return
  const pace = paceOf(service)
  const slots = slotsOf(plan, service).filter((slot) => !isSetAside(plan, slot))
  const progress = slots.map((slot) => progressOf(context, slot, pace))
  stopOutdated(plan, progress, pace)
  const dirty = progress.filter((one) => one.state === 'dirty')
  const busy = progress.filter((one) => one.state === 'busy' || one.state === 'blocked')
  const state = service.updateStatus?.state
  if (dirty.length === 0 && state === undefined) return
  if (state === 'paused' || state === 'rollback_paused') return
  if (isUnderWay(state) && maybeFail(context, progress, pace)) return
  if (dirty.length > 0) {
    // What was paused or refilled late is brought up to date without a word (swarmkit G5).
    if (state === undefined) begin(plan, service)
    const limit = pace.parallelism === 0 ? dirty.length : pace.parallelism - busy.length
    for (const one of nextSlots(context, progress, limit)) replaceSlot(context, one, pace)
  } else if (busy.length === 0 && isUnderWay(state)) {
    maybeComplete(context, progress, pace)
  }
}

/** A global service's slot on a node that is paused or down keeps what it has. */
function isSetAside(plan: Plan, slot: Slot): boolean {
  const node = slot.nodeId === '' ? undefined : plan.get('nodes', slot.nodeId)
  return node?.spec.Availability === 'pause' || node?.status.state === 'down'
}

function paceOf(service: Service): Pace {
  const { UpdateConfig: update, RollbackConfig: rollback } = service.spec
  const rollingBack = service.updateStatus?.state.startsWith('rollback') === true
  const chosen: UpdateConfig = (rollingBack ? rollback : update) ?? { Parallelism: 1 }
  const monitorNs = chosen.Monitor ?? 0
  return {
    parallelism: chosen.Parallelism ?? 0,
    delayMs: (chosen.Delay ?? 0) / NANOSECONDS_PER_MS,
    monitorMs: monitorNs > 0 ? monitorNs / NANOSECONDS_PER_MS : UPDATE_MONITOR_DEFAULT_MS,
    maxFailureRatio: chosen.MaxFailureRatio ?? 0,
    failureAction: chosen.FailureAction ?? 'pause',
    order: chosen.Order ?? 'stop-first',
  }
}

function isUnderWay(state: string | undefined): boolean {
  return state === 'updating' || state === 'rollback_started'
}

function progressOf(context: ServiceContext, slot: Slot, pace: Pace): SlotProgress {
  const { plan, service } = context
  const holder = finishedTask(slot)
  const present = holder === undefined ? slot.live : [holder]
  const outdated = present.filter((task) => isDirty(plan, service, task))
  const fresh = present.filter((task) => !outdated.includes(task))
  const parts = { slot, outdated, fresh }
  return { ...parts, state: slotState(context, parts, pace) }
}

function slotState(
  context: ServiceContext,
  { slot, outdated, fresh }: Omit<SlotProgress, 'state'>,
  pace: Pace,
): SlotProgress['state'] {
  if (outdated.length > 0 && fresh.length === 0) return 'dirty'
  if (hasFailed(context, slot)) return 'done'
  const { plan, service, observations } = context
  const waiting = fresh.find((task) => isRefused(plan, slot, task))
  if (waiting !== undefined && !wouldFit(plan, service, waiting)) {
    return wouldFit(plan, service, waiting, outdated) ? 'blocked' : 'stuck'
  }
  if (outdated.length > 0) return 'busy'
  for (const task of fresh) {
    if (task.specVersion !== service.specVersion || isTerminal(task.status.state)) continue
    if (task.status.state !== 'running' || isReloading(task)) return 'busy'
    const readyMs = (observations.runningMs(task.id) ?? observations.startedMs) + pace.delayMs
    if (readyMs <= plan.context.nowMs) continue
    plan.wake(service.id, readyMs)
    return 'busy'
  }
  return 'done'
}

/** Whether a task of the newest spec failed here, and the update went on. */
function hasFailed({ service, observations }: ServiceContext, { tasks }: Slot): boolean {
  return tasks.some(({ id, specVersion, status: { state } }) => {
    const isFailure = state === 'failed' || state === 'rejected'
    return isFailure && specVersion === service.specVersion && !observations.wasInherited(id)
  })
}

/** Whether no node took the task, though none of its slot is about to make room. */
function isRefused(plan: Plan, { tasks }: Slot, task: Task): boolean {
  if (!isUnassigned(task) || task.status.err === undefined) return false
  return tasks.every((other) => isWanted(other) || hasStopped(plan, other))
}

/**
 * The slots to take on: all that have no node yet, or they would get one with the old version; of
 * the others `limit`, and where one is stuck, only those whose new tasks would be placed.
 */
function nextSlots(
  context: ServiceContext,
  progress: readonly SlotProgress[],
  limit: number,
): readonly SlotProgress[] {
  const dirty = progress.filter((one) => one.state === 'dirty')
  const waiting = dirty.filter((one) => one.outdated.every(isUnassigned))
  const isTight = progress.some((one) => one.state === 'stuck')
  const able = dirty.filter((one) => {
    return !waiting.includes(one) && (!isTight || mayFollow(context, one))
  })
  return [...waiting, ...able.slice(0, Math.max(0, limit))]
}

/** Whether the slot has nothing to lose, or its new task would be placed. */
function mayFollow({ plan, service }: ServiceContext, { outdated }: SlotProgress): boolean {
  const last = outdated.findLast((task) => !isLost(plan, task))
  if (last === undefined) return true
  const { specVersion, spec } = service
  const next = { ...last, specVersion, spec: spec.TaskTemplate }
  const isOfNode = last.slot === 0
  return wouldFit(plan, service, isOfNode ? next : { ...next, nodeId: '' }, outdated)
}

/** Whether the task differs from what its service now asks for. */
export function isDirty(store: Pick<StoreView, 'get'>, service: Service, task: Task): boolean {
  if (task.specVersion === service.specVersion) return false
  if (isAllocated(service) && !hasEndpoint(task, service)) return true
  const template = service.spec.TaskTemplate
  if (isSameTemplate(task.spec, template)) return isPullingByOther(task, template)
  if (!isSameTemplate(unplaced(task.spec), unplaced(template))) return true
  if (isUnassigned(task)) return true
  const node = store.get('nodes', task.nodeId)
  return node === undefined || !meetsConstraintTexts(template.Placement?.Constraints, node)
}

/** Whether the task may still wait for an image that its service has another account for. */
function isPullingByOther({ spec, status }: Task, { ContainerSpec: { SealedAccount } }: TaskSpec) {
  const isWaiting = compareTaskStates(status.state, 'ready') < 0
  return isWaiting && spec.ContainerSpec.SealedAccount !== SealedAccount
}

/** Whether the task has the ports and is on the networks of its service. */
function hasEndpoint(task: Task, service: Service): boolean {
  if (!isDeepStrictEqual(task.ports, service.endpoint?.ports)) return false
  return isDeepStrictEqual(networkNames(task), networkNames(service.endpoint))
}

function networkNames(where: Pick<Task, 'networks'> | undefined): string[] {
  return (where?.networks ?? []).map(({ networkId, aliases }) => [networkId, ...aliases].join(' '))
}

function unplaced(spec: TaskSpec): Omit<TaskSpec, 'Placement'> {
  const { Placement: _placement, ...rest } = spec
  return rest
}

/**
 * Where a new task runs beside an old one, the old one goes. So does one in whose place the new
 * one is to run, while no other slot is without a task for that; and one that the new task waits
 * for, which its node restarted before it heard of the update. With `stop-first`, so does one
 * whose node has returned and whose volume the new task is about to use.
 */
function stopOutdated(plan: Plan, progress: readonly SlotProgress[], pace: Pace): void {
  const isOneEmpty = progress.some((one) => one.state === 'busy' && one.outdated.length === 0)
  const next = isOneEmpty ? undefined : progress.find((one) => one.state === 'blocked')
  for (const one of progress) {
    const isDue = one.fresh.some(({ status, desiredState }) => {
      return status.state === 'running' || desiredState === 'ready'
    })
    const mustYield = pace.order === 'stop-first' && blocksVolume(plan, one)
    if (one !== next && !isDue && !mustYield) continue
    for (const task of one.outdated) if (plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
}

function blocksVolume(plan: Plan, { outdated, fresh }: SlotProgress): boolean {
  return outdated.some((old) => {
    return !isLost(plan, old) && fresh.some((task) => awaitsVolumeOf(plan, task, old))
  })
}

function begin(plan: Plan, service: Service): void {
  const current = plan.get('services', service.id) ?? service
  const { at } = plan.context
  const updateStatus = { state: 'updating', startedAt: at, message: 'update in progress' } as const
  plan.maybePut('services', { ...current, updateStatus })
}

function replaceSlot(context: ServiceContext, progress: SlotProgress, pace: Pace): void {
  const { plan, service } = context
  const { slot, outdated } = progress
  if (outdated.every((task) => hasEndpoint(task, service) && canReload(plan, service, task))) {
    for (const task of outdated) if (!maybeReload(plan, service, task)) return
    return
  }
  const running = outdated.some((task) => !isUnassigned(task) && !isLost(plan, task))
  const startFirst = pace.order === 'start-first' && running
  const seed = {
    number: slot.number,
    nodeId: slot.nodeId,
    desiredState: startFirst || !running ? 'running' : 'ready',
    predecessor: outdated.at(-1),
  } as const
  if (!maybeCreateTask(plan, service, seed, outdated.length) || startFirst) return
  for (const task of outdated) plan.setDesiredState(task, 'shutdown')
}

/** Pauses or rolls back when too many new tasks failed. Returns whether it did. */
function maybeFail(
  context: ServiceContext,
  progress: readonly SlotProgress[],
  pace: Pace,
): boolean {
  if (pace.failureAction === 'continue' || progress.length === 0) return false
  const { plan, service } = context
  const failed = plan
    .tasksOfService(service.id)
    .filter((task) => isUpdateFailure(context, task, pace))
  const [first] = failed
  if (first === undefined || failed.length / progress.length <= pace.maxFailureRatio) return false
  const reason = `failure or early termination of task ${first.id}`
  const rollingBack = service.updateStatus?.state === 'rollback_started'
  if (rollingBack) endUpdate(plan, service, 'rollback_paused', `rollback paused due to ${reason}`)
  else if (pace.failureAction === 'rollback' && service.previousSpec !== undefined) {
    const message = `update rolled back due to ${reason}`
    const updateStatus = { state: 'rollback_started', startedAt: plan.context.at, message } as const
    plan.maybePut('services', { ...service, spec: service.previousSpec, updateStatus })
  } else endUpdate(plan, service, 'paused', `update paused due to ${reason}`)
  return true
}

/** A new task that never ran, has not got its configs, or ended while it was watched. */
function isUpdateFailure(context: ServiceContext, task: Task, pace: Pace): boolean {
  const { service, observations } = context
  if (task.specVersion !== service.specVersion || observations.wasInherited(task.id)) return false
  if (hasFailedReload(task)) return true
  const { state } = task.status
  if (compareTaskStates(state, 'failed') < 0 || state === 'orphaned') return false
  const runningMs = observations.runningMs(task.id)
  return runningMs === undefined || observations.endedMs(task.id) - runningMs <= pace.monitorMs
}

function maybeComplete(
  context: ServiceContext,
  progress: readonly SlotProgress[],
  pace: Pace,
): void {
  const { plan, service, observations } = context
  let dueMs = 0
  for (const { slot, fresh } of progress) {
    if (hasFailed(context, slot)) continue
    for (const task of fresh) {
      if (task.specVersion !== service.specVersion || isTerminal(task.status.state)) continue
      if (task.status.state !== 'running' || isReloading(task)) return
      const runningMs = observations.runningMs(task.id) ?? observations.startedMs
      dueMs = Math.max(dueMs, runningMs + pace.monitorMs)
    }
  }
  if (dueMs > plan.context.nowMs) {
    plan.wake(service.id, dueMs)
    return
  }
  const rollingBack = service.updateStatus?.state === 'rollback_started'
  if (rollingBack) endUpdate(plan, service, 'rollback_completed', 'rollback completed')
  else endUpdate(plan, service, 'completed', 'update completed')
}

function endUpdate(
  plan: Plan,
  service: Service,
  state: 'paused' | 'completed' | 'rollback_paused' | 'rollback_completed',
  message: string,
): void {
  const { at } = plan.context
  const startedAt = service.updateStatus?.startedAt ?? at
  const ended = state === 'completed' || state === 'rollback_completed'
  const updateStatus = { state, startedAt, message, ...(ended ? { completedAt: at } : {}) }
  plan.maybePut('services', { ...service, updateStatus })
}
