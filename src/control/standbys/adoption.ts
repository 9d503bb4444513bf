/**
 * Makes the store follow what has happened to a pair: a takeover, or a successor that has run on a
 * third node. This comes before all other planning, which can then trust the recorded primary.
 */
import { shouldRestart } from '../../store/specs/restart-policy.ts'
import { pairReportOf, partnerOf, primaryIn, type Pair } from '../../store/specs/standby.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { isTerminal, type Task, type TaskStandby } from '../../store/tables/tasks.ts'
import type { ServiceContext } from '../orchestrator/service-work.ts'
import { buildTask, isServing, isUsable } from '../orchestrator/slots.ts'
import type { Plan } from '../plan.ts'
import { isUnassigned } from '../task-state.ts'
import { strayTasks } from '../volumes/record-starts.ts'
import { hasStarted } from '../volumes/task-volumes.ts'
import { pairedSlot, rollbackOf, takeoverDueMs, type PairedSlot } from './pair-state.ts'
import { hasOtherData, ownRecord, recordsAfterTakeover, withStandbyCopy } from './pair-volumes.ts'
import { StandbyPlacement } from './standby-placement.ts'

export function followPair(context: ServiceContext, paired: PairedSlot): void {
  const { plan } = context
  const { pair, slot, standby } = paired
  const isInPair = ({ nodeId }: Task): boolean => partnerOf(pair, nodeId) !== undefined
  const rivals = slot.live.filter((task) => !isInPair(task))
  const turns = slot.all.filter(isInPair).map((task) => pairReportOf(task, pair.id)?.turn ?? 0)
  const turn = Math.max(pair.turn, ...turns)
  // The record stays behind if a standby takes over with an earlier spec that has no volumes.
  const record = ownRecord(plan, standby)
  if (
    rivals.some((task) => isServing(plan, task)) ||
    (record && hasOtherData(record, [pair.primaryNodeId, pair.standbyNodeId]))
  )
    dissolve(plan, standby, slot.live.filter(isInPair))
  else if (primaryIn(pair, turn) !== pair.primaryNodeId) adopt(context, paired, turn)
  else if (turn > pair.turn)
    plan.maybePut('tasks', { ...standby, standby: markOf({ ...pair, turn }) })
  else plan.maybePutAll(stopped(rivals.filter((task) => isDisplaced(plan, paired, task))))
}

/** Whether a successor that has not run yet must give way, because one of the pair has returned. */
function isDisplaced(plan: Plan, paired: PairedSlot, task: Task): boolean {
  const { primaryNodeId } = paired.pair
  if (takeoverDueMs(plan, paired) !== undefined) return !isUnassigned(task)
  const node = plan.get('nodes', primaryNodeId)
  if (node === undefined || !isUsable(node)) return false
  const hasTask = paired.slot.live.some(({ nodeId }) => nodeId === primaryNodeId)
  return hasTask && task.meta.createdVersion <= (node.status.sinceIndex ?? 0)
}

/** The old primary's task is not shut down, because it may already have taken over again. */
function adopt(context: ServiceContext, { pair, slot, standby }: PairedSlot, turn: number): void {
  const { plan, service } = context
  const { standby: _mark, ...primary } = standby
  const mark = markOf({ ...pair, turn, primaryNodeId: primary.nodeId })
  const own = slot.live.filter(({ nodeId }) => nodeId === pair.primaryNodeId)
  const deposed =
    own.findLast(hasStarted) ??
    own.findLast((task) => task.desiredState === 'running') ??
    own.at(-1)
  const records = recordsAfterTakeover(plan, service, primary)
  const jobs = records
    .filter(({ serviceId }) => serviceId !== service.id)
    .flatMap((record) => restartedJob(plan, record))
  const others = [...stopped(slot.live.filter((task) => task !== deposed)), ...jobs]
  const marked = deposed === undefined ? [] : [asStandby(deposed, mark)]
  if (!plan.maybePutAll([primary, ...marked, ...others], records) || deposed !== undefined) return
  // Even on an unsuitable node, the pair keeps a primary that has not reported from being replaced.
  const placement = new StandbyPlacement(context, primary)
  if (placement.hasCapacityOn(pair.primaryNodeId)) placement.maybeCreate(pair.primaryNodeId, mark)
}

/** Returns the changes that make a job which is running on the old data start again. */
function restartedJob(plan: Plan, record: SlotVolumes): Task[] {
  const { live = [] } = plan.slots.get(record.serviceId, record.slot) ?? {}
  const strays = strayTasks(live, record)
  const job = plan.get('services', record.serviceId)
  const predecessor = strays.findLast(
    (task) => !isTerminal(task.status.state) || shouldRestart(task),
  )
  if (job === undefined || predecessor === undefined || strays.length < live.length)
    return stopped(strays)
  const { slot: number, attempt } = predecessor
  const seed = { number, nodeId: '', desiredState: 'running', predecessor, attempt } as const
  return [...stopped(strays), buildTask(plan, job, seed)]
}

function asStandby(task: Task, standby: TaskStandby): Task {
  const { handover: _handover, lateSince: _lateSince, ...rest } = task
  return { ...rest, desiredState: 'running', standby }
}

export function markOf({ id: pairId, primaryNodeId, turn, delayMs }: Pair): TaskStandby {
  return { pairId, partnerNodeId: primaryNodeId, turn, delayMs }
}

/** Ends a pair, and shuts down `others` in the same transaction. */
export function dissolve(plan: Plan, standby: Task, others: readonly Task[] = []): void {
  const record = ownRecord(plan, standby)
  const paired = pairedSlot(plan, standby)
  // The nodes stop reporting the period when the pair ends.
  const rollback = paired && rollbackOf(paired)
  const used = rollback && { usedCopy: { takenMs: rollback.takenMs, ageMs: rollback.ageMs } }
  const records = record ? [{ ...withStandbyCopy(plan, record, standby.nodeId), ...used }] : []
  plan.maybePutAll(stopped([standby, ...others]), records)
}

export function stopped(tasks: readonly Task[]): Task[] {
  return tasks.map((task) => {
    const isDone = task.jobIteration !== undefined && task.status.state === 'complete'
    return { ...task, desiredState: isDone ? 'complete' : 'shutdown' }
  })
}
