/** The facts about a slot's volumes. */
import { shouldRestart } from '../../store/specs/restart-policy.ts'
import { slotVolumesId, type SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { lacksData, isTerminal, type Task } from '../../store/tables/tasks.ts'
import { isJob, iterationOf } from '../model/service-mode.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { buildTask } from '../state/slots.ts'
import type { Plan } from '../plan/plan.ts'
import { isUnassigned } from '../model/task-state.ts'
import { withFields, withoutCopies } from '../volumes/copy-records.ts'
import { persistentMounts } from '../model/task-volumes.ts'
import { awaitsVolumeOf, findFailover } from '../scheduler/volume-placement.ts'
import { policyOf } from '../volumes/volume-policy.ts'
import { findSlotData, strayTasks } from '../volumes/volume-records.ts'

/** A disk that is mounted late in the boot must not cause a failover. */
export const MISSING_DATA_GRACE_MS = 60_000

/** What to do about a task that its node holds back for lack of data. */
type MissingData =
  /** The task can do better elsewhere. `records` note what the node has turned out to lack. */
  | { readonly type: 'leave'; readonly records: readonly SlotVolumes[] }
  | { readonly type: 'wait'; readonly untilMs: number }

export class SlotDataFacts {
  readonly #context: ServiceContext
  readonly #record: SlotVolumes | undefined

  constructor(context: ServiceContext, slot: number) {
    this.#context = context
    this.#record = context.plan.get('slotVolumes', slotVolumesId(context.service.spec.Name, slot))
  }

  /** Whether a move is waiting for the slot's tasks to stop. */
  get awaitsFinalCopy(): boolean {
    const { serviceId, move } = this.#record ?? {}
    return serviceId === this.#context.service.id && move?.phase === 'final-copy'
  }

  /** Returns undefined unless the task takes its volumes along when it leaves its node. */
  moveOf(task: Task): { readonly isCopying: boolean } | undefined {
    const { plan, service } = this.#context
    const data = findSlotData(plan, task)
    if (policyOf(plan, service, data).onDrain !== 'move') return undefined
    return { isCopying: data?.move?.phase === 'first-copy' }
  }

  /** Whether `next` is about to use a volume that `old` has mounted. */
  needsVolumeOf(next: Task, old: Task): boolean {
    if (isUnassigned(next)) return awaitsVolumeOf(this.#context.plan, next, old)
    return next.nodeId === old.nodeId && persistentMounts(next.spec).length > 0
  }

  /** Returns undefined if the task has its data, or if no other node has any. */
  missingFor(task: Task): MissingData | undefined {
    const { plan, service, observations } = this.#context
    const record = this.#record
    if (!lacksData(task) || record === undefined) return undefined
    const { current, move } = record
    if (current.nodeId !== task.nodeId) {
      if (move?.phase !== 'checked' || move.toNodeId !== task.nodeId)
        return { type: 'leave', records: [] }
      const rest = withoutCopies(record, task.nodeId, current.volumes)
      return { type: 'leave', records: [withFields(rest, { move: undefined })] }
    }
    if (record.copies === undefined) return undefined
    const delayMs = Math.max(MISSING_DATA_GRACE_MS, policyOf(plan, service, record).failoverDelayMs)
    const dueMs = observations.firstSeenMs(task.id) + delayMs
    const { nowMs } = plan.context
    if (nowMs < dueMs) return { type: 'wait', untilMs: dueMs }
    const missing = { ...record, isMissing: true } as const
    if (findFailover(plan, task, missing) !== undefined)
      return { type: 'leave', records: [missing] }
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
    const { live = [] } = plan.slots.get(record.serviceId, record.slot) ?? {}
    const own = strayTasks(live, record)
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
