/**
 * Creates, replaces and retires the standby of a slot, once its ordinary tasks have been planned.
 */
import { isDeepStrictEqual } from 'node:util'
import { defined } from '../../base/assert.ts'
import { NS_PER_MS } from '../../base/numbers.ts'
import { features } from '../../store/features.ts'
import { restartDelayNs } from '../../store/specs/restart-policy.ts'
import { pairReportOf, partnerOf } from '../../store/specs/standby.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import type { Slot } from '../indexes/slot-index.ts'
import { hasFailedReload, isReloading } from '../orchestrator/config-reload.ts'
import { replacementSource } from '../orchestrator/earlier-spec.ts'
import { isDirty } from '../orchestrator/outdated-tasks.ts'
import type { ServiceContext } from '../orchestrator/service-work.ts'
import { isOccupied, isServing } from '../orchestrator/slots.ts'
import { updateSettings } from '../orchestrator/update-settings.ts'
import type { Plan } from '../plan.ts'
import { waitsFor } from '../returning-nodes.ts'
import { measureNode } from '../scheduler/measure-node.ts'
import { reservationOf } from '../scheduler/node-usage.ts'
import { isUnassigned, shouldRun } from '../task-state.ts'
import { reportOf } from '../volumes/claims.ts'
import { withoutCopies } from '../volumes/copy-records.ts'
import { allowsNode } from '../volumes/partners.ts'
import { isGone, onRejoinedNode } from '../volumes/reported-volumes.ts'
import { usersOf } from '../volumes/shared-volumes.ts'
import { hasLocalData } from '../volumes/volume-records.ts'
import { dissolve, markOf, stopped } from './adoption.ts'
import {
  canTakeOver,
  isDrained,
  isDue,
  isTakeoverPending,
  isTrying,
  isUp,
  lastNodeChangeMs,
  pairedSlot,
  reportsDueMs,
  rollbackOf,
  takeoverDueMs,
  type PairedSlot,
} from './pair-state.ts'
import { hasOtherData, ownRecord } from './pair-volumes.ts'
import { StandbyPlacement, isSameSite } from './standby-placement.ts'
import { isAtSite } from '../sites/site-slots.ts'

/** How long a standby's node may be down before another node takes its place. */
export const RETIRE_AFTER_MS = 5 * 60_000
/** After a takeover on an old copy, the other node has this long to return with its newer data. */
const NEWER_DATA_WAIT_MS = 86_400_000

/** The delay before a standby that has ended is replaced, on top of its restart delay. */
export const REPLACE_AFTER_MS = 30_000

/** How long after a takeover a standby that is no longer wanted may wait for its first copy. */
const COPY_BACK_WAIT_MS = 60_000

export const CONTACT_RETRY_MS = 1_000

export interface UpkeepContext extends ServiceContext {
  /** Undefined if the service must not have standbys. */
  readonly delayMs: number | undefined
  readonly isReachable: (nodeId: string) => boolean
  /**
   * Returns a node for a new standby. If there is none, the slot is planned again when there may
   * be.
   */
  readonly findNode: (primary: Task) => string | undefined
}

export function planStandby(context: UpkeepContext, slot: Slot): void {
  const paired = pairedSlot(context.plan, { serviceId: context.service.id, slot: slot.number })
  if (paired === undefined) addStandby(context, slot)
  else maintainStandby(context, paired)
}

function addStandby(context: UpkeepContext, slot: Slot): void {
  const { plan, delayMs } = context
  const primary = steadyPrimary(context, slot)
  if (primary === undefined || delayMs === undefined) return
  const record = ownRecord(plan, primary)
  if (record !== undefined && (record.move !== undefined || hasOtherData(record, [primary.nodeId])))
    return
  const nodeId = context.findNode(primary)
  if (nodeId === undefined) return
  const mark = { pairId: plan.newId(), partnerNodeId: primary.nodeId, turn: 0, delayMs }
  new StandbyPlacement(context, primary).maybeCreate(nodeId, mark)
}

function maintainStandby(context: UpkeepContext, paired: PairedSlot): void {
  const { plan, delayMs = paired.pair.delayMs } = context
  const { pair, standby } = paired
  const dueMs = takeoverDueMs(plan, paired)
  if (dueMs !== undefined) plan.requeueSlotAt(standby, dueMs)
  recordStandbyNode(plan, standby)
  if (isGone(plan.store, standby.nodeId) || !isOccupied(paired.slot)) dissolve(plan, standby)
  else if (isTakeoverPending(plan, paired)) return
  else if (isDrained(plan, pair.primaryNodeId) && canRelieve(context, paired))
    requestTakeover(plan, paired)
  else if (isObsolete(context, paired)) {
    if (mayRetire(context, paired) && !awaitsCopy(context, paired)) dissolve(plan, standby)
  } else if (delayMs !== pair.delayMs)
    plan.maybePut('tasks', { ...standby, standby: markOf({ ...pair, delayMs }) })
  else if (!isUp(plan, standby.nodeId)) onDown(context, paired)
  else if (isTerminal(standby.status.state)) onEnded(context, paired)
  else replaceIfOutdated(context, paired)
}

/**
 * Whether the standby can be shut down without the risk that it is the slot's only running task.
 */
export function mayRetire(
  { plan, isReachable }: Pick<UpkeepContext, 'plan' | 'isReachable'>,
  paired: PairedSlot,
): boolean {
  const { pair, standby } = paired
  if (isTakeoverPending(plan, paired)) return false
  const hasReported = isDue(plan, standby, reportsDueMs(plan, paired))
  if (!hasReported || (isUp(plan, standby.nodeId) && isTrying(standby))) return false
  const upIds = [pair.primaryNodeId, pair.standbyNodeId].filter((id) => isUp(plan, id))
  if (!upIds.every(isReachable)) {
    plan.requeueSlotAt(standby, plan.context.nowMs + CONTACT_RETRY_MS)
    return false
  }
  if (isUp(plan, pair.primaryNodeId)) return true
  return (
    upIds.length > 0 && !isLastResort(plan, paired) && takeoverDueMs(plan, paired) === undefined
  )
}

/**
 * Even a stale copy may be all that an operator has left, unless the primary's disk has rejoined.
 */
function isLastResort(plan: Plan, paired: PairedSlot): boolean {
  const record = ownRecord(plan, paired.standby)
  if (record === undefined) return false
  if (canTakeOver(plan, paired)) return true
  const hasRejoined = !partnerOf(paired.pair, onRejoinedNode(plan.store, record).current.nodeId)
  return !hasRejoined && plan.indexes.standbyServices.has(record.serviceId)
}

/** Returns the slot's only task, if it is serving and is not about to be updated. */
function steadyPrimary({ plan, service }: ServiceContext, { live }: Slot): Task | undefined {
  const [task] = live
  if (task === undefined || live.length > 1 || !isServing(plan, task)) return undefined
  if (task.partition !== undefined || !isAllocated(service)) return undefined
  // A canary is ahead of the promoted spec.
  if (task.specVersion > service.specVersion) return task
  return isDirty(plan, replacementSource(plan.store, service, task), task) ? undefined : task
}

function isObsolete(context: UpkeepContext, paired: PairedSlot): boolean {
  const { plan } = context
  const { pair, slot } = paired
  if (isMisplaced(context, paired)) return true
  if (!isUp(plan, pair.primaryNodeId)) return false
  const hasLeft = slot.live.every((t) => !isUnassigned(t) && t.nodeId !== pair.primaryNodeId)
  // A request that is no longer pending has failed.
  if (hasLeft || isDrained(plan, pair.primaryNodeId) || pair.isRequested) return true
  return steadyPrimary(context, slot) !== undefined && !suitsNode(context, paired.standby)
}

function isMisplaced({ plan, delayMs }: UpkeepContext, { pair, standby }: PairedSlot): boolean {
  const { primaryNodeId, standbyNodeId } = pair
  if (delayMs === undefined || isGone(plan.store, primaryNodeId)) return true
  if (isDrained(plan, standbyNodeId) || !isSameSite(plan, primaryNodeId, standbyNodeId)) return true
  return !isAtSite(plan.get('nodes', standbyNodeId), standby.site)
}

function suitsNode({ plan, service }: ServiceContext, standby: Task): boolean {
  return allowsNode(plan, service, standby.nodeId) && !isOvercommitted(plan, standby)
}

/** Whether the standby could take the place of a primary that is up, and then stay on its node. */
function canRelieve(context: UpkeepContext, paired: PairedSlot): boolean {
  const { plan, service } = context
  const { pair, slot, standby } = paired
  if (!features(plan.store).requestedTakeovers || pair.isRequested) return false
  if (!isUp(plan, pair.primaryNodeId) || isMisplaced(context, paired)) return false
  const isActive = plan.get('nodes', standby.nodeId)?.spec.Availability === 'active'
  const isOutdated =
    isDirty(plan, service, standby) &&
    slot.live.some(({ specVersion }) => specVersion !== standby.specVersion)
  const hasPrimary = slot.live.some(({ nodeId }) => nodeId === pair.primaryNodeId)
  // Without a current copy, the final one would keep the service down for long.
  const isReady = canTakeOver(plan, paired) && pairReportOf(standby, pair.id)?.isReady === true
  return isActive && isReady && hasPrimary && !isOutdated && suitsNode(context, standby)
}

/** The final copy must include the last writes of the jobs that are being stopped. */
function requestTakeover(plan: Plan, { pair, standby }: PairedSlot): void {
  const { volumes = [] } = ownRecord(plan, standby)?.current ?? {}
  const isStopping = usersOf(plan.store, pair.primaryNodeId, volumes).some(({ id }) => {
    const user = plan.get('tasks', id)
    return user !== undefined && !shouldRun(user)
  })
  if (!isStopping)
    plan.maybePut('tasks', { ...standby, standby: { ...markOf(pair), isRequested: true } })
}

/**
 * Whether a former primary still gets time to receive a copy. Only its own pair can tell that its
 * volumes have no other writes, so any later copy would set them aside.
 */
function awaitsCopy({ plan, observations }: UpkeepContext, { slot, standby }: PairedSlot): boolean {
  const { volumes = [] } = ownRecord(plan, standby)?.current ?? {}
  const hasOwnData = volumes.some((n) => reportOf(plan.store, standby.nodeId, n)?.state === 'live')
  const primary = slot.live.find((task) => isServing(plan, task))
  if (!hasOwnData || primary === undefined || !isUp(plan, standby.nodeId)) return false
  const runningMs = observations.runningSinceMs(primary.id) ?? observations.startedMs
  return !isDue(plan, standby, runningMs + COPY_BACK_WAIT_MS)
}

/** The constraint enforcer leaves standbys alone, and does not count them. */
function isOvercommitted(plan: Plan, standby: Task): boolean {
  const node = defined(plan.get('nodes', standby.nodeId), 'a member')
  const others = measureNode(plan, node, (task) => shouldRun(task) && task.id !== standby.id)
  const own = reservationOf(standby)
  const exceeds = (kind: 'nanoCpus' | 'memoryBytes'): boolean =>
    own[kind] > 0 && others[kind] + own[kind] > node.description.resources[kind]
  return (
    exceeds('nanoCpus') || exceeds('memoryBytes') || !others.free.has(own.genericResources ?? [])
  )
}

/** The pair keeps replacing the copy on the standby's node, so the leader must not rely on it. */
function recordStandbyNode(plan: Plan, standby: Task): void {
  const record = ownRecord(plan, standby)
  if (record === undefined) return
  const { nodeId: standbyNodeId } = standby
  const next = { ...withoutCopies(record, standbyNodeId, record.current.volumes), standbyNodeId }
  if (!isDeepStrictEqual(next, record)) plan.maybePut('slotVolumes', next)
}

function onDown(context: UpkeepContext, paired: PairedSlot): void {
  const { plan } = context
  const { pair, slot, standby } = paired
  const primary = steadyPrimary(context, slot)
  const [home, node] = [pair.primaryNodeId, standby.nodeId].map((id) => plan.get('nodes', id))
  if (primary === undefined || home === undefined || node === undefined) return
  if (waitsFor(home, { node, hasData: hasLocalData(plan, standby) })) return
  const waitMs = rollbackOf(paired)?.isCopyOld === true ? NEWER_DATA_WAIT_MS : RETIRE_AFTER_MS
  if (!isDue(plan, standby, lastNodeChangeMs(plan, pair) + waitMs)) return
  if (mayRetire(context, paired) && context.findNode(primary) !== undefined) dissolve(plan, standby)
}

/** A standby that its node has not restarted in time was rejected or is out of attempts. */
function onEnded(context: UpkeepContext, paired: PairedSlot): void {
  const { plan, observations } = context
  const { slot, standby } = paired
  const delayMs = REPLACE_AFTER_MS + restartDelayNs(standby.spec.RestartPolicy) / NS_PER_MS
  const dueMs = Math.max(observations.endedAtMs(standby.id) + delayMs, reportsDueMs(plan, paired))
  if (!isDue(plan, standby, dueMs)) return
  const primary = steadyPrimary(context, slot)
  const isRepeated = observations.recentFailures(standby.nodeId, standby, plan.context.nowMs) > 1
  const shouldMove = isRepeated && primary !== undefined && mayRetire(context, paired)
  if (shouldMove && context.findNode(primary) !== undefined) dissolve(plan, standby)
  else replace(context, paired, primary ?? standby)
}

/** The standby keeps the old spec until the new primary has passed its monitoring period. */
function replaceIfOutdated(context: UpkeepContext, paired: PairedSlot): void {
  const { plan, service, observations } = context
  const primary = steadyPrimary(context, paired.slot)
  if (primary === undefined || !isDirty(plan, service, paired.standby)) return
  if (isDirty(plan, service, primary) || isReloading(primary) || hasFailedReload(primary)) return
  const runningMs = observations.runningSinceMs(primary.id) ?? observations.startedMs
  const isProven = isDue(plan, primary, runningMs + updateSettings(service).monitorMs)
  if (isProven && mayRetire(context, paired)) replace(context, paired, primary)
}

function replace(context: UpkeepContext, paired: PairedSlot, model: Task): void {
  const { plan } = context
  const { pair, standby } = paired
  const placement = new StandbyPlacement(context, model)
  const isReplaced =
    placement.canStayOn(standby.nodeId) &&
    placement.maybeCreate(standby.nodeId, markOf(pair), stopped([standby]))
  if (isReplaced || plan.truncated || !isUp(plan, pair.primaryNodeId)) return
  if (mayRetire(context, paired)) dissolve(plan, standby)
}
