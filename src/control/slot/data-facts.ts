/** The facts about a slot's volumes. */
import { shouldRestart } from '../../store/specs/restart-policy.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { lacksData, isTerminal, missingVolumesOf, type Task } from '../../store/tables/tasks.ts'
import { isJob, iterationOf } from '../model/service-mode.ts'
import { isUnassigned } from '../model/task-state.ts'
import { persistentMounts } from '../model/task-volumes.ts'
import type { Plan } from '../plan/plan.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { findFailover, mustMove } from '../scheduler/volume-placement.ts'
import { buildTask } from '../state/slots.ts'
import { withFields, withoutCopies } from '../volumes/copy-records.ts'
import { recordOf } from '../volumes/partners.ts'
import { isForeignVolume } from '../volumes/reported-volumes.ts'
import { dataOfRecord, dataOfTask, policyOf, type SlotDataView } from '../volumes/slot-data.ts'
import { liveTasks, strayTasks } from '../volumes/volume-records.ts'

/** A disk that is mounted late in the boot must not cause a failover. */
export const MISSING_DATA_GRACE_MS = 60_000

/** What to do about a task that its node holds back for lack of data. */
type MissingData =
  /** The task can do better elsewhere. `records` note what the node has turned out to lack. */
  | { readonly type: 'leave'; readonly records: readonly SlotVolumes[] }
  | { readonly type: 'wait'; readonly untilMs: number }

export class SlotDataFacts {
  readonly #context: ServiceContext
  readonly #data: SlotDataView | undefined

  constructor(context: ServiceContext, slot: number) {
    const { plan, service } = context
    this.#context = context
    this.#data = dataOfRecord(plan, recordOf(plan, service, slot))
  }

  /** Whether a move is waiting for the slot's tasks to stop. */
  get awaitsFinalCopy(): boolean {
    return this.#data?.move?.phase === 'final-copy'
  }

  /** Returns undefined unless the task takes its volumes along when it leaves its node. */
  moveOf(task: Task): { readonly isCopying: boolean } | undefined {
    const { plan, service } = this.#context
    const data = dataOfTask(plan, task, service)
    if ((data?.policy ?? policyOf(plan.store, service)).onDrain !== 'move') return undefined
    return { isCopying: data?.move?.phase === 'first-copy' }
  }

  /** Whether `next` is about to use a volume that `old` has mounted. */
  needsVolumeOf(next: Task, old: Task): boolean {
    const { plan } = this.#context
    if (!isUnassigned(next))
      return next.nodeId === old.nodeId && persistentMounts(next.spec).length > 0
    return dataOfTask(plan, next)?.current.nodeId === old.nodeId && !mustMove(plan, next)
  }

  /** Returns undefined if the task has its data, or if no other node has any. */
  missingFor(task: Task): MissingData | undefined {
    const [{ plan, observations }, data] = [this.#context, this.#data]
    if (!lacksData(task)) return undefined
    if (data === undefined) {
      const isForeign = (name: string): boolean => isForeignVolume(plan.store, task.nodeId, name)
      const isMisplaced = task.site !== undefined && missingVolumesOf(task).some(isForeign)
      return isMisplaced ? { type: 'leave', records: [] } : undefined
    }
    if (data.current.nodeId !== task.nodeId) {
      const rest = withoutCopies(data.record, task.nodeId, data.current.volumes)
      const records = data.isFailingOverTo(task.nodeId)
        ? [withFields(rest, { move: undefined })]
        : []
      return { type: 'leave', records }
    }
    if (data.record.copies === undefined) return undefined
    const delayMs = Math.max(MISSING_DATA_GRACE_MS, data.policy.failoverDelayMs)
    const dueMs = observations.firstSeenMs(task.id) + delayMs
    const { nowMs } = plan.context
    if (nowMs < dueMs) return { type: 'wait', untilMs: dueMs }
    const missing = data.with({ isMissing: true })
    if (findFailover(plan, task, missing)) return { type: 'leave', records: [missing.record] }
    return { type: 'wait', untilMs: nowMs + MISSING_DATA_GRACE_MS }
  }
}

/** Records that name another node, and what that means for the tasks of their slots. */
export interface Relocation {
  readonly records: readonly SlotVolumes[]
  /** The tasks that are assigned to any other node. */
  readonly strays: readonly Task[]
  /** The successors of the strays that belong to jobs, whose slots are never filled again. */
  readonly reruns: readonly Task[]
}

export function relocationOf(plan: Plan, records: readonly SlotVolumes[]): Relocation {
  const [strays, reruns]: [Task[], Task[]] = [[], []]
  for (const record of records) {
    const [live, own] = [liveTasks(plan, record), strayTasks(plan, record)]
    strays.push(...own)
    const job = plan.get('services', record.serviceId)
    if (job === undefined || !isJob(job.spec) || own.length < live.length) continue
    const predecessor = own.findLast((task) => {
      const isUnfinished = !isTerminal(task.status.state) || shouldRestart(task)
      return isUnfinished && task.jobIteration === iterationOf(job)
    })
    if (predecessor === undefined) continue
    const { slot: number, attempt } = predecessor
    const seed = { number, nodeId: '', desiredState: 'running', predecessor, attempt } as const
    reruns.push(buildTask(plan, job, seed))
  }
  return { records, strays, reruns }
}
