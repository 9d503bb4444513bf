/**
 * The first phase of an update of a service with `skein.update.first`. The command that changes the
 * spec begins it (`commands/canary-commands.ts`), so no pass ever sees the new spec without it.
 *
 *   updating │ offline │ unmatched ◄─► waiting ─time is up, or promoted─► an ordinary update
 *                    └── any canary fails ──┴─► an ordinary rollback
 *
 * The phase is stored, but its timer is not: the wait starts over under a new leader, and whenever
 * the phase leaves `waiting`.
 *
 * A failure is read from the stored tasks, so an election does not excuse it.
 */
import { byName, nameList } from '../../base/wording.ts'
import {
  CANARY_WAIT_LABEL,
  canaryConstraint,
  canaryWaitMs,
} from '../../store/specs/canary-labels.ts'
import { isUnenforceable, shouldRestart } from '../../store/specs/restart-policy.ts'
import type { CanaryPhase, Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isOnCanaryNode, isOnTrial } from '../model/canaries.ts'
import { STATUS_NAMES_MAX } from '../model/messages.ts'
import { isDrained, isNodePaused, isReady } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import { isUnassigned } from '../model/task-state.ts'
import { isDormant } from '../slot/device-waits.ts'
import { hasFailedReload, isReloading } from '../state/config-reload.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import { awaitsPromotion } from '../state/slot-spec.ts'
import { occupants } from '../state/slots.ts'
import { hostnameOf } from '../volumes/move-text.ts'
import type { ServiceContext, CanarySlot } from '../plan/service-work.ts'
import { updateSettings, withUpdateStatus } from '../model/update-settings.ts'
import { allowsNode } from '../volumes/partners.ts'

/** Nothing is committed when a node that has not been marked as down is reachable again. */
const CONTACT_RETRY_MS = 1_000

interface Status {
  readonly state: CanaryPhase['state']
  readonly message: string
}

/** Records the phase's state, or ends it once the wait is over. Returns whether it has ended. */
export function maybePromote(context: ServiceContext, slots: readonly CanarySlot[]): boolean {
  const { plan, service } = context
  const dueMs = promotionDueMs(context, slots)
  const isDue = dueMs <= plan.context.nowMs
  // A node is marked as down only after a grace period, which may be longer than the wait.
  const checksContact = isDue || service.canary?.state !== 'waiting'
  const silent = slots.flatMap((slot) => {
    const isSilent =
      checksContact && slot.state === 'running' && plan.context.hasContact?.(slot.nodeId) === false
    return isSilent ? slot.nodeId : []
  })
  if (silent.length > 0) plan.requeueAt(service.id, plan.context.nowMs + CONTACT_RETRY_MS)
  const { state, message } = statusOf(context, slots, silent)
  if (state === 'waiting' && isDue)
    return plan.maybePut('services', promoted(service, plan.context.at))
  if (state === 'waiting' && dueMs < Infinity) plan.requeueAt(service.id, dueMs)
  const { canary, updateStatus: last } = service
  if (canary === undefined || (canary.state === state && last?.message === message)) return false
  const updated = withUpdateStatus(service, plan.context.at, { state: 'updating', message })
  plan.maybePut('services', { ...updated, canary: { ...canary, state } })
  return false
}

/** Returns the service with its phase ended. `at` is for display only. */
export function promoted({ canary: _canary, ...service }: Service, at: string): Service {
  const message = 'canaries promoted; update in progress'
  return withUpdateStatus(service, at, { state: 'updating', message })
}

/** Returns infinity unless a timed wait is running. It lasts at least for the monitoring period. */
function promotionDueMs(
  { service, observations }: ServiceContext,
  slots: readonly CanarySlot[],
): number {
  const waitMs = canaryWaitMs(service.spec.Labels)
  if (waitMs === undefined || service.canary?.state !== 'waiting') return Infinity
  let sinceMs = observations.canaryWaitSinceMs(service.id)
  for (const slot of slots) if (slot.state === 'running') sinceMs = Math.max(sinceMs, slot.sinceMs)
  return sinceMs + Math.max(waitMs, updateSettings(service).monitorMs)
}

function statusOf(
  { plan, service }: ServiceContext,
  slots: readonly CanarySlot[],
  silentIds: readonly string[],
): Status {
  const { Name: name, Labels: labels = {} } = service.spec
  const constraint = canaryConstraint(labels)
  if (slots.length === 0) {
    const message = `there are no canaries, because no task is on a node that meets ${constraint}`
    return { state: 'unmatched', message }
  }
  const downIds = slots.flatMap((slot) => (slot.state === 'offline' ? slot.nodeId : []))
  const names = [...new Set([...downIds, ...silentIds])].map((id) => hostnameOf(plan, id))
  if (names.length > 0) {
    const list = nameList(names.toSorted(byName), STATUS_NAMES_MAX)
    return { state: 'offline', message: `waiting for offline or paused canary nodes: ${list}` }
  }
  if (slots.some(({ state }) => state === 'updating'))
    return { state: 'updating', message: `updating the canaries (${constraint})` }
  const next =
    canaryWaitMs(labels) === undefined
      ? `waiting for 'skein service promote ${name}'`
      : `the other tasks follow once they have run for ${labels[CANARY_WAIT_LABEL]}`
  return { state: 'waiting', message: `the canaries are running; ${next}` }
}

/** Returns undefined if the promotion does not depend on the slot. */
export function canarySlot(context: ServiceContext, slot: Slot): CanarySlot | undefined {
  const { plan, service, observations } = context
  const away = absentNodeId(context, slot)
  if (away !== undefined) return { state: 'offline', nodeId: away }
  if (awaitsPromotion(context, slot)) return undefined
  const tasks = occupants(slot).filter((task) => !isDormant(plan, task))
  const [task] = tasks
  if (task === undefined) return undefined
  if (tasks.length > 1 || !isSoundCanary(plan, service, task)) return { state: 'updating' }
  return { state: 'running', nodeId: task.nodeId, sinceMs: observations.monitoredSinceMs(task.id) }
}

/** Whether the task has the new spec, and is healthy or has done its work. */
function isSoundCanary(store: Pick<StoreView, 'get'>, service: Service, task: Task): boolean {
  const { state, health } = task.status
  if (isDirty(store, service, task) || isReloading(task)) return false
  if (state === 'complete') return !shouldRestart(task)
  return state === 'running' && health !== 'unhealthy'
}

/** Returns the canary node that the slot is waiting for, if that node cannot run the new spec. */
function absentNodeId(context: ServiceContext, slot: Slot): string | undefined {
  const { plan, service } = context
  const placed = slot.live.filter((task) => !isUnassigned(task))
  const tasks =
    placed.length > 0 ? placed : slot.tasks.filter((task) => task.nodeId !== '').slice(-1)
  return tasks.find((task) => {
    if (!isOnCanaryNode(plan, service, task) || isDrained(plan, task.nodeId)) return false
    if (slot.nodeId !== '' && !allowsNode(plan, service, slot.nodeId)) return false
    if (!isReady(plan, task.nodeId)) return true
    return isNodePaused(plan, slot.nodeId) && isDirty(plan, service, task)
  })?.nodeId
}

/**
 * Whether the task has failed with the new spec, however long it had been running. This depends
 * only on the store, so a failure during an election counts too.
 */
export function isFailedCanary(
  store: Pick<StoreView, 'get'>,
  service: Service,
  task: Task,
): boolean {
  const { state } = task.status
  const hasExited = state === 'failed' || (state === 'complete' && shouldRestart(task))
  // The leader also rejects a task whose node no longer meets the constraints.
  const isRejected =
    state === 'rejected' && !isUnenforceable(task) && allowsNode(store, service, task.nodeId)
  if (!(hasExited || isRejected || hasFailedReload(task)) || isDirty(store, service, task))
    return false
  // A canary that is left from an earlier attempt is restarted with that attempt's version.
  const isRecent = task.meta.createdVersion > (service.canary?.sinceIndex ?? Infinity)
  return isOnTrial(service, task) || (isRecent && isOnCanaryNode(store, service, task))
}
