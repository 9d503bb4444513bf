/**
 * What the leader may conclude about a pair (docs/internals/slot.md#standbys). The two nodes decide
 * alone, so the store may describe an earlier turn, above all just after an outage.
 */
import { pairDefinedBy, pairReportOf, type Pair } from '../../store/specs/standby.ts'
import { slotVolumesId, type VolumeLocation } from '../../store/tables/slot-volumes.ts'
import { isTerminal, type PairReport, type Task } from '../../store/tables/tasks.ts'
import { DAEMON_GRACE_MS, STANDBY_BOOT_WAIT_MS } from '../../store/takeover-rule.ts'
import { isDrained, isUp } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import type { Plan } from '../plan/plan.ts'
import { shouldRun } from '../model/task-state.ts'
import { overlaps } from '../model/shared-volumes.ts'

/**
 * The time that a node gets to report its takeovers after it has returned, or after an election.
 */
export const REPORT_WAIT_MS = 15_000

export interface PairedSlot {
  readonly pair: Pair
  readonly slot: Slot
  readonly standby: Task
}

export function pairedSlot(
  plan: Plan,
  { serviceId, slot: number }: Pick<Task, 'serviceId' | 'slot'>,
): PairedSlot | undefined {
  if (!plan.indexes.standbys.has(serviceId)) return undefined
  const slot = plan.slots.get(serviceId, number)
  const standby = slot?.standbys.findLast(shouldRun)
  const pair = standby && pairDefinedBy(standby)
  return slot && standby && pair && { pair, slot, standby }
}

/** Returns the pair whose primary has any of the volumes. */
export function pairAt(plan: Plan, { nodeId, volumes }: VolumeLocation): PairedSlot | undefined {
  const standby = plan.indexes.standbysByPartner.members(nodeId).find(({ serviceName, slot }) => {
    const current = plan.get('slotVolumes', slotVolumesId(serviceName, slot))?.current
    return current?.nodeId === nodeId && overlaps(current.volumes, volumes)
  })
  return standby && pairedSlot(plan, standby)
}

/** Whether the standby was starting or running when its node last reported. */
export function isTrying({ status: { state } }: Task): boolean {
  return state === 'starting' || state === 'running'
}

export function canTakeOver(plan: Plan, { pair, standby }: PairedSlot): boolean {
  if (!isUp(plan, standby.nodeId) || isTerminal(standby.status.state)) return false
  return isTrying(standby) || pairReportOf(standby, pair.id)?.isReady === true
}

/** Returns the primary's report about writes that only the standby's node may have. */
export function rollbackOf({ pair, slot }: PairedSlot): PairReport['rollback'] {
  return slot.live
    .filter(({ nodeId }) => nodeId === pair.primaryNodeId)
    .map((task) => pairReportOf(task, pair.id)?.rollback)
    .find((each) =>
      [each?.takenMs, each?.ageMs].every((ms = -1) => Number.isSafeInteger(ms) && ms >= 0),
    )
}

/** Returns when either node last went down or came up, as far as this leader knows. */
export function lastNodeChangeMs(plan: Plan, pair: Pair): number {
  const { nowMs, observations } = plan.context
  const sinceMs = (id: string): number => {
    const isSame = plan.get('nodes', id)?.status.state === plan.store.get('nodes', id)?.status.state
    return isSame ? (observations?.nodeStateSinceMs(id) ?? nowMs) : nowMs
  }
  return Math.max(sinceMs(pair.primaryNodeId), sinceMs(pair.standbyNodeId))
}

/** Returns the time until which the report of a takeover may be in flight. */
export function reportsDueMs(plan: Plan, { pair, standby }: PairedSlot): number {
  const changeMs = lastNodeChangeMs(plan, pair)
  const createdMs = plan.context.observations?.firstSeenMs(standby.id) ?? Infinity
  return createdMs > changeMs ? -Infinity : changeMs + REPORT_WAIT_MS
}

/** If the slot of a lost primary is being left to its standby, returns until when. */
export function takeoverDueMs(plan: Plan, paired: PairedSlot): number | undefined {
  const { pair } = paired
  if (isUp(plan, pair.primaryNodeId) || !isUp(plan, pair.standbyNodeId)) return undefined
  const bootWaitMs = paired.standby.spec.ContainerSpec.Mounts ? STANDBY_BOOT_WAIT_MS : 0
  const waitMs = pair.delayMs + DAEMON_GRACE_MS + bootWaitMs + REPORT_WAIT_MS
  const report = pairReportOf(paired.standby, pair.id)
  const isReady = canTakeOver(plan, paired)
  // The standby's next report ends this wait. A successor would roll the data back.
  if (report?.isPrimaryServing === true || (isReady && report?.waitsLonger === true))
    return plan.context.nowMs + waitMs
  const dueMs = isReady ? lastNodeChangeMs(plan, pair) + waitMs : reportsDueMs(plan, paired)
  return dueMs > plan.context.nowMs ? dueMs : undefined
}

/** Whether the standby may be acting on the leader's request to take over. */
export function isTakeoverPending(plan: Plan, { pair, standby }: PairedSlot): boolean {
  if (!pair.isRequested || !isUp(plan, standby.nodeId)) return false
  return !isTerminal(standby.status.state) && pairReportOf(standby, pair.id)?.hasDeclined !== true
}

/** Whether the task's slot waits for a takeover, or for its pair to be dissolved for a drain. */
export function isHeldByPair(plan: Plan, task: Pick<Task, 'serviceId' | 'slot'>): boolean {
  const paired = pairedSlot(plan, task)
  if (paired === undefined) return false
  const { primaryNodeId } = paired.pair
  if (!isUp(plan, primaryNodeId)) return takeoverDueMs(plan, paired) !== undefined
  return isDrained(plan, primaryNodeId) || isTakeoverPending(plan, paired)
}
