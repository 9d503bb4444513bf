/**
 * Rolling updates replace tasks whose template or ports differ from their service's spec, or reload
 * their configs (`config-reload.ts`), a few slots at a time. Progress is derived from the tasks
 * themselves, so a new leader continues where the old one stopped. Only the timers for the delay
 * and the monitoring period start over.
 *
 *   (none) ─dirty─► updating ─all new, monitored─► completed
 *                      │ failures over the ratio
 *                      ├─pause────► paused ─new spec─► (none)
 *                      └─rollback─► rollback_started ─► rollback_completed │ rollback_paused
 *
 * A slot does not block the others if its new task cannot be placed, or if that task fails and the
 * failure is tolerated. Once a new task fits on no node, only slots whose new tasks can be placed
 * are updated, so an unschedulable spec takes down one replica instead of all of them. If the new
 * task fits only in place of the old one, even `start-first` stops the old task first.
 *
 * The behaviour follows SwarmKit's `manager/orchestrator/update/updater.go`.
 */
import { isDeepStrictEqual } from 'node:util'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates, isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { TaskSpec, UpdateConfig } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { canReload, hasFailedReload, isReloading, maybeReload } from './config-reload.ts'
import { meetsConstraintExpressions } from '../scheduler/constraints.ts'
import type { Plan } from '../plan.ts'
import { isUnassigned, shouldRun } from '../task-state.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import type { ServiceContext } from './restarts.ts'
import { wouldFit } from '../scheduler/fit-check.ts'
import { finishedTask, hasStopped, isLost, maybeCreateTask, listSlots, type Slot } from './slots.ts'
import { hasSameContract, newTaskContract } from './task-contract.ts'
import { isSameTemplate } from './task-template.ts'
import { awaitsVolumeOf } from '../volumes/volume-placement.ts'

/** Default time for which a new task is monitored: 5 s. */
const UPDATE_MONITOR_DEFAULT_MS = 5_000

const NANOSECONDS_PER_MS = 1_000_000

/** An update configuration with Docker's defaults filled in. */
export interface UpdateSettings {
  readonly parallelism: number
  readonly delayMs: number
  readonly monitorMs: number
  readonly maxFailureRatio: number
  readonly failureAction: 'pause' | 'continue' | 'rollback'
  readonly order: 'stop-first' | 'start-first'
}

/** The update progress of one slot. */
interface SlotProgress {
  readonly slot: Slot
  readonly outdated: readonly Task[]
  readonly upToDate: readonly Task[]
  /**
   * `blocked` means that the new task needs the old task's resources. `stuck` means that the new
   * task fits on no node.
   */
  readonly state: 'dirty' | 'busy' | 'blocked' | 'stuck' | 'done'
}

/** Advances a service's update by one step. */
export function planUpdate(context: ServiceContext): void {
  const { plan, service } = context
  if (!isAllocated(service)) return
  const settings = updateSettings(service)
  const slots = listSlots(plan, service).filter((slot) => !isSkipped(plan, slot))
  const progress = slots.map((slot) => slotProgress(context, slot, settings))
  stopOutdated(plan, progress, settings)
  const dirty = progress.filter((entry) => entry.state === 'dirty')
  const busy = progress.filter((entry) => entry.state === 'busy' || entry.state === 'blocked')
  const state = service.updateStatus?.state
  if (dirty.length === 0 && state === undefined) return
  if (state === 'paused' || state === 'rollback_paused') return
  if (isInProgress(state) && maybeFail(context, progress, settings)) return
  if (dirty.length > 0) {
    // A slot can still be outdated after the update has completed, if its node was paused or the
    // slot was refilled late. As in SwarmKit, it is updated without a change of update status.
    if (state === undefined) beginUpdate(plan, service)
    const limit = settings.parallelism === 0 ? dirty.length : settings.parallelism - busy.length
    for (const entry of nextSlots(context, progress, limit)) replaceSlot(context, entry, settings)
  } else if (busy.length === 0 && isInProgress(state)) {
    maybeComplete(context, progress, settings)
  }
}

/** Whether this is a global slot on a paused or down node, which updates skip. */
function isSkipped(plan: Plan, slot: Slot): boolean {
  const node = slot.nodeId === '' ? undefined : plan.get('nodes', slot.nodeId)
  return node?.spec.Availability === 'pause' || node?.status.state === 'down'
}

function updateSettings(service: Service): UpdateSettings {
  const { UpdateConfig: update, RollbackConfig: rollback } = service.spec
  const rollingBack = service.updateStatus?.state.startsWith('rollback') === true
  return settingsOf(rollingBack ? rollback : update)
}

/** Fills in the defaults of an update or rollback configuration. */
export function settingsOf(specified: UpdateConfig | undefined): UpdateSettings {
  const config = specified ?? { Parallelism: 1 }
  const monitorNs = config.Monitor ?? 0
  return {
    parallelism: config.Parallelism ?? 0,
    delayMs: (config.Delay ?? 0) / NANOSECONDS_PER_MS,
    monitorMs: monitorNs > 0 ? monitorNs / NANOSECONDS_PER_MS : UPDATE_MONITOR_DEFAULT_MS,
    maxFailureRatio: config.MaxFailureRatio ?? 0,
    failureAction: config.FailureAction ?? 'pause',
    order: config.Order ?? 'stop-first',
  }
}

function isInProgress(state: string | undefined): boolean {
  return state === 'updating' || state === 'rollback_started'
}

function slotProgress(context: ServiceContext, slot: Slot, settings: UpdateSettings): SlotProgress {
  const { plan, service } = context
  const finished = finishedTask(slot)
  const present = finished === undefined ? slot.live : [finished]
  const outdated = present.filter((task) => isDirty(plan, service, task))
  const upToDate = present.filter((task) => !outdated.includes(task))
  const slotTasks = { slot, outdated, upToDate }
  return { ...slotTasks, state: slotState(context, slotTasks, settings) }
}

function slotState(
  context: ServiceContext,
  { slot, outdated, upToDate }: Omit<SlotProgress, 'state'>,
  settings: UpdateSettings,
): SlotProgress['state'] {
  if (outdated.length > 0 && upToDate.length === 0) return 'dirty'
  if (hasFailed(context, slot)) return 'done'
  const { plan, service, observations } = context
  const waiting = upToDate.find((task) => isUnschedulable(plan, slot, task))
  if (waiting !== undefined && !wouldFit(plan, service, waiting)) {
    return wouldFit(plan, service, waiting, outdated) ? 'blocked' : 'stuck'
  }
  if (outdated.length > 0) return 'busy'
  for (const task of upToDate) {
    if (task.specVersion !== service.specVersion || isTerminal(task.status.state)) continue
    if (task.status.state !== 'running' || isReloading(task)) return 'busy'
    const readyMs =
      (observations.runningSinceMs(task.id) ?? observations.startedMs) + settings.delayMs
    if (readyMs <= plan.context.nowMs) continue
    plan.requeueAt(service.id, readyMs)
    return 'busy'
  }
  return 'done'
}

/** Whether a task of the current spec failed in this slot and the update continued. */
function hasFailed({ service, observations }: ServiceContext, { tasks }: Slot): boolean {
  return tasks.some(({ id, specVersion, status: { state } }) => {
    const isFailure = state === 'failed' || state === 'rejected'
    return isFailure && specVersion === service.specVersion && !observations.wasInherited(id)
  })
}

/** Whether no node accepted the task and no other task in its slot is about to free resources. */
function isUnschedulable(plan: Plan, { tasks }: Slot, task: Task): boolean {
  if (!isUnassigned(task) || task.status.err === undefined) return false
  return tasks.every((other) => shouldRun(other) || hasStopped(plan, other))
}

/**
 * Chooses the next slots to update. Slots with unassigned tasks are always included, because those
 * tasks would otherwise be scheduled with the old spec. Up to `limit` other slots follow. While any
 * slot is stuck, these are chosen only from the slots whose new tasks can be placed.
 */
function nextSlots(
  context: ServiceContext,
  progress: readonly SlotProgress[],
  limit: number,
): readonly SlotProgress[] {
  const dirty = progress.filter((entry) => entry.state === 'dirty')
  const waiting = dirty.filter((entry) => entry.outdated.every(isUnassigned))
  const hasStuckSlot = progress.some((entry) => entry.state === 'stuck')
  const candidates = dirty.filter((entry) => {
    return !waiting.includes(entry) && (!hasStuckSlot || canUpdateSafely(context, entry))
  })
  return [...waiting, ...candidates.slice(0, Math.max(0, limit))]
}

/**
 * Whether replacing the slot's task is safe: either it has no task on a usable node, or its new
 * task could be placed.
 */
function canUpdateSafely({ plan, service }: ServiceContext, { outdated }: SlotProgress): boolean {
  const last = outdated.findLast((task) => !isLost(plan, task))
  if (last === undefined) return true
  const { specVersion, spec } = service
  const { partition: _partition, ...rest } = last
  const contract = withoutUndefined({ partition: newTaskContract(plan.store, spec, last.id) })
  const next = { ...rest, ...contract, specVersion, spec: spec.TaskTemplate }
  const isGlobal = last.slot === 0
  return wouldFit(plan, service, isGlobal ? next : { ...next, nodeId: '' }, outdated)
}

/** Whether the task is out of date with respect to its service's spec. */
export function isDirty(store: Pick<StoreView, 'get'>, service: Service, task: Task): boolean {
  if (task.specVersion === service.specVersion) return false
  if (isAllocated(service) && !hasSameEndpoint(task, service)) return true
  if (!hasSameContract(task, service.spec)) return true
  const template = service.spec.TaskTemplate
  if (isSameTemplate(task.spec, template)) return isPullingWithOldCredentials(task, template)
  if (!isSameTemplate(withoutPlacement(task.spec), withoutPlacement(template))) return true
  if (isUnassigned(task)) return true
  const node = store.get('nodes', task.nodeId)
  return node === undefined || !meetsConstraintExpressions(template.Placement?.Constraints, node)
}

/**
 * Whether the task may still be pulling its image with credentials that the service has replaced.
 */
function isPullingWithOldCredentials(
  { spec, status }: Task,
  { ContainerSpec: { SealedAccount } }: TaskSpec,
) {
  const isWaiting = compareTaskStates(status.state, 'ready') < 0
  return isWaiting && spec.ContainerSpec.SealedAccount !== SealedAccount
}

/** Whether the task has the same ports and networks as its service. */
function hasSameEndpoint(task: Task, service: Service): boolean {
  if (!isDeepStrictEqual(task.ports, service.endpoint?.ports)) return false
  return isDeepStrictEqual(networkNames(task), networkNames(service.endpoint))
}

function networkNames(owner: Pick<Task, 'networks'> | undefined): string[] {
  return (owner?.networks ?? []).map(({ networkId, aliases }) => [networkId, ...aliases].join(' '))
}

function withoutPlacement(spec: TaskSpec): Omit<TaskSpec, 'Placement'> {
  const { Placement: _placement, ...rest } = spec
  return rest
}

/**
 * Stops an old task in any of these cases:
 * - Its replacement is running.
 * - Its replacement needs its resources, and no other slot is already empty for the same reason.
 * - Its replacement is waiting for it to stop. This happens if the node restarted the old task
 *   before learning of the update.
 * - The order is `stop-first`, the old task's node has returned, and the replacement is about to
 *   use the old task's volume.
 */
function stopOutdated(
  plan: Plan,
  progress: readonly SlotProgress[],
  settings: UpdateSettings,
): void {
  const hasEmptySlot = progress.some(
    (entry) => entry.state === 'busy' && entry.outdated.length === 0,
  )
  const next = hasEmptySlot ? undefined : progress.find((entry) => entry.state === 'blocked')
  for (const entry of progress) {
    const isReplacementReady = entry.upToDate.some(({ status, desiredState }) => {
      return status.state === 'running' || desiredState === 'ready'
    })
    const mustReleaseVolume = settings.order === 'stop-first' && blocksVolume(plan, entry)
    if (entry !== next && !isReplacementReady && !mustReleaseVolume) continue
    for (const task of entry.outdated)
      if (plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
}

function blocksVolume(plan: Plan, { outdated, upToDate }: SlotProgress): boolean {
  return outdated.some((old) => {
    return !isLost(plan, old) && upToDate.some((task) => awaitsVolumeOf(plan, task, old))
  })
}

function beginUpdate(plan: Plan, service: Service): void {
  const current = plan.get('services', service.id) ?? service
  const { at } = plan.context
  const updateStatus = { state: 'updating', startedAt: at, message: 'update in progress' } as const
  plan.maybePut('services', { ...current, updateStatus })
}

function replaceSlot(
  context: ServiceContext,
  progress: SlotProgress,
  settings: UpdateSettings,
): void {
  const { plan, service } = context
  const { slot, outdated } = progress
  if (outdated.every((task) => hasSameEndpoint(task, service) && canReload(plan, service, task))) {
    for (const task of outdated) if (!maybeReload(plan, service, task)) return
    return
  }
  const running = outdated.some((task) => !isUnassigned(task) && !isLost(plan, task))
  const startFirst = settings.order === 'start-first' && running
  const seed = {
    number: slot.number,
    nodeId: slot.nodeId,
    desiredState: startFirst || !running ? 'running' : 'ready',
    predecessor: outdated.at(-1),
  } as const
  if (!maybeCreateTask(plan, service, seed, outdated.length) || startFirst) return
  for (const task of outdated) plan.setDesiredState(task, 'shutdown')
}

/** Pauses or rolls back the update if too many new tasks have failed. Returns whether it did. */
function maybeFail(
  context: ServiceContext,
  progress: readonly SlotProgress[],
  settings: UpdateSettings,
): boolean {
  if (settings.failureAction === 'continue' || progress.length === 0) return false
  const { plan, service } = context
  const failed = plan
    .tasksOfService(service.id)
    .filter((task) => isUpdateFailure(context, task, settings))
  const [first] = failed
  if (first === undefined || failed.length / progress.length <= settings.maxFailureRatio)
    return false
  const reason = `failure or early termination of task ${first.id}`
  const rollingBack = service.updateStatus?.state === 'rollback_started'
  if (rollingBack) endUpdate(plan, service, 'rollback_paused', `rollback paused due to ${reason}`)
  else if (settings.failureAction === 'rollback' && service.previousSpec !== undefined) {
    const message = `update rolled back due to ${reason}`
    const updateStatus = { state: 'rollback_started', startedAt: plan.context.at, message } as const
    plan.maybePut('services', { ...service, spec: service.previousSpec, updateStatus })
  } else endUpdate(plan, service, 'paused', `update paused due to ${reason}`)
  return true
}

/**
 * Whether a new task never ran, failed to reload its configs, or ended during the monitoring
 * period.
 */
function isUpdateFailure(context: ServiceContext, task: Task, settings: UpdateSettings): boolean {
  const { service, observations } = context
  if (task.specVersion !== service.specVersion || observations.wasInherited(task.id)) return false
  if (hasFailedReload(task)) return true
  const { state } = task.status
  if (compareTaskStates(state, 'failed') < 0 || state === 'orphaned') return false
  const runningMs = observations.runningSinceMs(task.id)
  return (
    runningMs === undefined || observations.endedAtMs(task.id) - runningMs <= settings.monitorMs
  )
}

function maybeComplete(
  context: ServiceContext,
  progress: readonly SlotProgress[],
  settings: UpdateSettings,
): void {
  const { plan, service, observations } = context
  let monitorEndMs = 0
  for (const { slot, upToDate } of progress) {
    if (hasFailed(context, slot)) continue
    for (const task of upToDate) {
      if (task.specVersion !== service.specVersion || isTerminal(task.status.state)) continue
      if (task.status.state !== 'running' || isReloading(task)) return
      const runningMs = observations.runningSinceMs(task.id) ?? observations.startedMs
      monitorEndMs = Math.max(monitorEndMs, runningMs + settings.monitorMs)
    }
  }
  if (monitorEndMs > plan.context.nowMs) {
    plan.requeueAt(service.id, monitorEndMs)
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
