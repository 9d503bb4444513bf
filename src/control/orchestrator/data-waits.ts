/** Replaces a task that its node holds back for lack of data, if it can do better elsewhere. */
import { slotVolumesId } from '../../store/tables/slot-volumes.ts'
import { lacksData, type Task } from '../../store/tables/tasks.ts'
import { withFields, withoutCopies } from '../volumes/copy-records.ts'
import { findFailover } from '../volumes/volume-placement.ts'
import { policyOf } from '../volumes/volume-policy.ts'
import type { ServiceContext } from './service-work.ts'

/** A disk that is mounted late in the boot must not cause a failover. */
export const MISSING_DATA_GRACE_MS = 60_000

/** Returns whether the task should be replaced, and if so records why. */
export function maybeGiveUpOnNode(context: ServiceContext, task: Task): boolean {
  const { plan, service, observations } = context
  if (!lacksData(task)) return false
  const record = plan.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))
  if (record === undefined) return false
  const { current, move } = record
  if (current.nodeId !== task.nodeId) {
    if (move?.phase !== 'checked' || move.toNodeId !== task.nodeId) return true
    const rest = withoutCopies(record, task.nodeId, current.volumes)
    return plan.maybePut('slotVolumes', withFields(rest, { move: undefined }), 2)
  }
  if (record.copies === undefined) return false
  const delayMs = Math.max(MISSING_DATA_GRACE_MS, policyOf(plan, service, record).failoverDelayMs)
  const dueMs = observations.firstSeenMs(task.id) + delayMs
  const { nowMs } = plan.context
  const missing = { ...record, isMissing: true } as const
  if (nowMs >= dueMs && findFailover(plan, task, missing) !== undefined)
    return plan.maybePut('slotVolumes', missing, 2)
  plan.requeueSlotAt(task, nowMs < dueMs ? dueMs : nowMs + MISSING_DATA_GRACE_MS)
  return false
}
