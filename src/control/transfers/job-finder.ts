/** Derives the volume loop's jobs from the records of one node. */
import { at } from '../../base/assert.ts'
import { dataPolicy } from '../../store/specs/data-policy.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { lacksData, slotKey } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { parseCron, type NextTime } from '../../formats/cron.ts'
import { isUsable } from '../model/node-condition.ts'
import { isCopiedOnlyByPair } from '../volumes/pair-volumes.ts'
import { isUnassigned, shouldRun, withoutStandbys } from '../model/task-state.ts'
import { claimsOf } from '../volumes/claims.ts'
import { completeCopies, watchedCopies, type Route } from '../volumes/copy-records.ts'
import { readySteps, type MoveStep } from '../volumes/move-steps.ts'
import { sharingGroups, volumesOf } from '../model/shared-volumes.ts'
import { hasPersistentMounts } from '../model/task-volumes.ts'
import { siteOfSlot } from '../model/site-slots.ts'
import { allowsNode } from '../volumes/partners.ts'

/** A copy whose time is further in the future than this was recorded under a wrong clock. */
const CLOCK_SKEW_MS = 60_000

/** A copy is overdue after a whole period of its schedule, but not before this time. */
const OVERDUE_MIN_MS = 600_000

interface Work extends Route {
  /** Identifies the job for as long as it is needed. */
  readonly key: string
  readonly records: readonly SlotVolumes[]
}

export type Job =
  | (Work & MoveStep)
  /** The destination is empty until the job starts. */
  | (Work & { readonly phase: 'scheduled'; readonly overdueAfterMs: number })
  /** Asks a node whether it still has the copies that are recorded for it. */
  | (Work & { readonly phase: 'verifying' })

export interface NodeJobs {
  readonly jobs: readonly Job[]
  /** The wall-clock time of the next scheduled copy, or infinity. */
  readonly nextMs: number
}

export function findJobs(store: StoreView, nodeId: string, wallMs: number): NodeJobs {
  const resting = store
    .find('slotVolumes', 'nodeId', nodeId)
    .filter(({ move }) => move === undefined || move.phase === 'blocked')
  const moves = readySteps(store, nodeId).map((step) => ({ ...step, key: stepKey(step) }))
  const scheduled = scheduledJobs(store, resting, wallMs)
  return { ...scheduled, jobs: [...moves, ...scheduled.jobs, ...verifications(store, resting)] }
}

export function stepKey({ phase, fromNodeId, toNodeId, volumes, records }: MoveStep): string {
  return [phase, fromNodeId, toNodeId, ...volumes, ...records.map(({ id }) => id)].join(' ')
}

function scheduledJobs(store: StoreView, all: readonly SlotVolumes[], wallMs: number): NodeJobs {
  const jobs: Job[] = []
  let nextMs = Infinity
  for (const records of sharingGroups(all.filter((record) => wantsCopies(store, record)))) {
    const times = records.map((record) => copyTimes(store, record, wallMs))
    const dueMs = Math.min(...times.map((time) => time.dueMs))
    if (dueMs > wallMs) {
      nextMs = Math.min(nextMs, dueMs)
      continue
    }
    const route = { fromNodeId: at(records, 0).current.nodeId, volumes: volumesOf(records) }
    const key = ['scheduled', route.fromNodeId, ...route.volumes].join(' ')
    const overdueAfterMs = Math.max(OVERDUE_MIN_MS, Math.min(...times.map((t) => t.periodMs)))
    jobs.push({ ...route, toNodeId: '', phase: 'scheduled', key, records, overdueAfterMs })
  }
  return { jobs, nextMs }
}

/** Whether the slot has a schedule, is in use, has its data, and is not about to run elsewhere. */
function wantsCopies(store: StoreView, record: SlotVolumes): boolean {
  const service = store.get('services', record.serviceId)
  if (service === undefined || dataPolicy(service.spec).copySchedule === undefined) return false
  const node = store.get('nodes', record.current.nodeId)
  if (node === undefined || !isUsable(node) || isCopiedOnlyByPair(store, record)) return false
  const tasks = withoutStandbys(store.find('tasks', 'slot', slotKey(record)))
  if (tasks.length === 0 || !hasPersistentMounts(service)) return false
  if (record.isMissing === true || claimsOf(record).some(({ choice }) => choice)) return false
  return tasks.filter(shouldRun).every((task) => {
    if (lacksData(task)) return false
    return isUnassigned(task) || task.nodeId === node.id
  })
}

/**
 * A copy is due at the first scheduled time after the newest one, so missed times count as one. A
 * copy on a node that is down still counts, so that a reboot does not cause a full copy elsewhere.
 * One on a node that is drained or does not meet the constraints could not be used, and does not.
 * A copy that has failed stays due, because only a successful one clears the error.
 */
function copyTimes(store: StoreView, record: SlotVolumes, wallMs: number) {
  const service = store.get('services', record.serviceId)
  const spec = service?.spec
  const expression = dataPolicy(spec ?? {}).copySchedule ?? ''
  const parsed = parseCron({ expression, timezone: 'UTC' })
  // The API refuses an invalid expression, and the first copy is worth making even without one.
  const next: NextTime = typeof parsed === 'string' ? () => Infinity : parsed
  const newest = completeCopies(record).find(({ nodeId }) => {
    const node = store.get('nodes', nodeId)
    if (node === undefined || node.spec.Availability === 'drain') return false
    return service && allowsNode(store, service, nodeId, siteOfSlot(store, service, record.slot))
  })
  const isValid = newest !== undefined && newest.takenMs <= wallMs + CLOCK_SKEW_MS
  const upcomingMs = next(wallMs)
  return {
    dueMs: isValid && record.copyError === undefined ? next(newest.takenMs) : 0,
    periodMs: upcomingMs === Infinity ? 0 : next(upcomingMs) - upcomingMs,
  }
}

function verifications(store: StoreView, records: readonly SlotVolumes[]): Job[] {
  const copies = records.flatMap((record) => {
    return watchedCopies(store, record).map((copy) => ({ record, copy }))
  })
  return [...Map.groupBy(copies, ({ copy }) => copy.nodeId)].flatMap(([toNodeId, entries]) => {
    if (store.get('nodes', toNodeId)?.status.state === 'down') return []
    const fromNodeId = at(entries, 0).record.current.nodeId
    return {
      phase: 'verifying',
      key: `verifying ${fromNodeId} ${toNodeId}`,
      records: [...new Set(entries.map(({ record }) => record))],
      fromNodeId,
      toNodeId,
      volumes: [...new Set(entries.map(({ copy }) => copy.volume))],
    }
  })
}
