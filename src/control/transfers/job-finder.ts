/** Derives the volume loop's jobs from the records of one node. */
import { parseCron, type NextTime } from '../../formats/cron.ts'
import { dataPolicy } from '../../store/specs/data-policy.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { lacksData } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { sharingGroups, volumesOf } from '../model/shared-volumes.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'
import { hasPersistentMounts } from '../model/task-volumes.ts'
import { watchedCopies } from '../volumes/copy-records.ts'
import { readySteps, type MoveStep, type Work } from '../volumes/move-steps.ts'
import { dataOnNode, type SlotDataView } from '../volumes/slot-data.ts'

/** A copy whose time is further in the future than this was recorded under a wrong clock. */
const CLOCK_SKEW_MS = 60_000

/** A copy is overdue after a whole period of its schedule, but not before this time. */
const OVERDUE_MIN_MS = 600_000

export type Job =
  | MoveStep
  /** The destination is empty until the job starts. */
  | (Work & {
      readonly phase: 'scheduled'
      readonly periodMs: number
      readonly overdueAfterMs: number
    })
  /** Asks a node whether it still has the copies that are recorded for it. */
  | (Work & { readonly phase: 'verifying' })

interface NodeJobs {
  readonly jobs: readonly Job[]
  /** The wall-clock time of the next scheduled copy, or infinity. */
  readonly nextMs: number
}

interface Present {
  readonly wallMs: number
  /** Copies from before this log index may be timed by a clock that has jumped back since. */
  readonly datedFromIndex: number
}

export function findJobs(store: StoreView, fromNodeId: string, present: Present): NodeJobs {
  const resting = dataOnNode(store, fromNodeId).filter(isResting)
  const jobs: Job[] = readySteps(store, fromNodeId)
  let nextMs = Infinity
  for (const group of sharingGroups(resting.filter(wantsCopies))) {
    const times = group.map((data) => copyTimes(data, present))
    const dueMs = Math.min(...times.map((time) => time.dueMs))
    if (dueMs > present.wallMs) {
      nextMs = Math.min(nextMs, dueMs)
      continue
    }
    const [records, volumes] = [group.map(({ record }) => record), volumesOf(group)]
    const key = ['scheduled', fromNodeId, ...volumes].join(' ')
    const periodMs = Math.min(...times.map((time) => time.periodMs))
    jobs.push({
      phase: 'scheduled',
      key,
      records,
      fromNodeId,
      toNodeId: '',
      volumes,
      periodMs,
      overdueAfterMs: Math.max(OVERDUE_MIN_MS, periodMs),
    })
  }
  return { jobs: [...jobs, ...verifications(store, fromNodeId)], nextMs }
}

/** Whether the slot has a schedule, is in use, has its data, and is not about to run elsewhere. */
export function wantsCopies(data: SlotDataView): boolean {
  const { service, current, record } = data
  if (dataPolicy(service.spec).copySchedule === undefined || !hasPersistentMounts(service))
    return false
  if (!data.isNodeUsable || data.isCopiedOnlyByPair) return false
  if (data.tasks.length === 0 || record.isMissing === true || data.hasChoice) return false
  return data.tasks.filter(shouldRun).every((task) => {
    return !lacksData(task) && (isUnassigned(task) || task.nodeId === current.nodeId)
  })
}

/**
 * A copy is due at the first scheduled time after the newest one, so missed times count as one. A
 * copy on a node that is down still counts, so that a reboot does not cause a full copy elsewhere.
 * One on a node that is drained or does not meet the constraints could not be used, and does not.
 * A copy that has failed stays due, because only a successful one clears the error.
 */
function copyTimes(data: SlotDataView, { wallMs, datedFromIndex }: Present) {
  const expression = dataPolicy(data.service.spec).copySchedule ?? ''
  const parsed = parseCron({ expression, timezone: 'UTC' })
  // The API refuses an invalid expression, and the first copy is worth making even without one.
  const next: NextTime = typeof parsed === 'string' ? () => Infinity : parsed
  const newest = data.copies.find(({ nodeId }) => data.canRunOn(nodeId))
  const isValid =
    newest !== undefined &&
    newest.index >= datedFromIndex &&
    newest.takenMs <= wallMs + CLOCK_SKEW_MS
  const upcomingMs = next(wallMs)
  return {
    dueMs: isValid && data.record.copyError === undefined ? next(newest.takenMs) : 0,
    periodMs: upcomingMs === Infinity ? 0 : next(upcomingMs) - upcomingMs,
  }
}

/** Includes the copies of a removed service's volumes. */
function verifications(store: StoreView, fromNodeId: string): Job[] {
  const copies = store
    .find('slotVolumes', 'nodeId', fromNodeId)
    .filter(isResting)
    .flatMap((record) => watchedCopies(store, record).map((copy) => ({ record, ...copy })))
  return [...Map.groupBy(copies, ({ nodeId }) => nodeId)].flatMap(([toNodeId, onNode]) => {
    if (store.get('nodes', toNodeId)?.status.state === 'down') return []
    const records = [...new Set(onNode.map(({ record }) => record))]
    const volumes = [...new Set(onNode.map(({ volume }) => volume))]
    const key = `verifying ${fromNodeId} ${toNodeId}`
    return { phase: 'verifying', key, records, fromNodeId, toNodeId, volumes }
  })
}

function isResting({ move }: SlotDataView | SlotVolumes): boolean {
  return move === undefined || move.phase === 'blocked'
}
