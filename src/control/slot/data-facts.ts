/** The facts about a slot's volumes. */
import { slotVolumesId, type SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { lacksData, type Task } from '../../store/tables/tasks.ts'
import type { ServiceContext } from '../orchestrator/service-work.ts'
import { isUnassigned } from '../task-state.ts'
import { withFields, withoutCopies } from '../volumes/copy-records.ts'
import { persistentMounts } from '../volumes/task-volumes.ts'
import { awaitsVolumeOf, findFailover } from '../volumes/volume-placement.ts'
import { policyOf } from '../volumes/volume-policy.ts'
import { findSlotData } from '../volumes/volume-records.ts'

/** A disk that is mounted late in the boot must not cause a failover. */
export const MISSING_DATA_GRACE_MS = 60_000

/** What to do about a task that its node holds back for lack of data. */
type MissingData =
  /** The task can do better elsewhere. `record` notes what the node has turned out to lack. */
  | { readonly type: 'leave'; readonly record?: SlotVolumes }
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
      if (move?.phase !== 'checked' || move.toNodeId !== task.nodeId) return { type: 'leave' }
      const rest = withoutCopies(record, task.nodeId, current.volumes)
      return { type: 'leave', record: withFields(rest, { move: undefined }) }
    }
    if (record.copies === undefined) return undefined
    const delayMs = Math.max(MISSING_DATA_GRACE_MS, policyOf(plan, service, record).failoverDelayMs)
    const dueMs = observations.firstSeenMs(task.id) + delayMs
    const { nowMs } = plan.context
    if (nowMs < dueMs) return { type: 'wait', untilMs: dueMs }
    const missing = { ...record, isMissing: true } as const
    if (findFailover(plan, task, missing) !== undefined) return { type: 'leave', record: missing }
    return { type: 'wait', untilMs: nowMs + MISSING_DATA_GRACE_MS }
  }
}
