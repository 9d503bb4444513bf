/**
 * The work on one service. A pass reconciles only the slots that have changed.
 * Decisions about the service as a whole, such as scaling, rely on a summary of the other slots.
 */
import { setMember } from '../../base/set-member.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { type Slot, type SlotKey, bySlotOrder } from '../model/slot-index.ts'
import { isUnassigned } from '../model/task-state.ts'
import type { Observations } from './observations.ts'
import type { Plan } from './plan.ts'

/** A service and the state needed to plan it. */
export interface ServiceContext {
  readonly plan: Plan
  readonly service: Service
  readonly observations: Observations
}

/** One service in one pass. */
export interface ServiceWork extends ServiceContext {
  /** The slots to reconcile, including those that no longer have, or do not yet have, any tasks. */
  readonly slotKeys: ReadonlySet<SlotKey>
  readonly summary: ServiceSummary
}

/**
 * What earlier passes found out about a service's slots. Each slot's entry is rewritten when the
 * slot changes. When the service changes, the summary is dropped and all slots are planned again.
 */
export class ServiceSummary {
  /** The slots that need no new task. */
  readonly occupied = new SlotNumbers()
  /** The slots of a job that have started and not finished. */
  readonly active = new Set<SlotKey>()
  /** The slots that a scale-down has chosen but could not fit in a plan. */
  surplus: readonly SlotKey[] = []
  /** The sites whose nodes have changed since slots were last bound. Undefined stands for all. */
  changedSites: Set<string> | undefined
  /** The sites that may have empty slots to fill. */
  readonly countedSites = new Set<string>()
  /** Exists only while tasks are being updated. */
  update: UpdateProgress | undefined
}

/** A set of slots that finds the gaps between the numbered ones quickly. */
class SlotNumbers {
  /** By slot number. This takes a fraction of the time and memory of a set. */
  readonly #isMember: boolean[] = []
  #numbered = 0
  readonly #nodeIds = new Set<string>()
  /** All lower numbers are in the set. */
  #firstGap = 1

  get size(): number {
    return this.#numbered + this.#nodeIds.size
  }

  has(key: SlotKey): boolean {
    return typeof key === 'string' ? this.#nodeIds.has(key) : this.#isMember[key] === true
  }

  set(key: SlotKey, isMember: boolean): void {
    if (typeof key === 'string') setMember(this.#nodeIds, key, isMember)
    else if (this.has(key) !== isMember) {
      this.#isMember[key] = isMember
      this.#numbered += isMember ? 1 : -1
      if (!isMember && key < this.#firstGap) this.#firstGap = key
    }
  }

  /** Returns the lowest `count` numbers that are not in the set, in ascending order. */
  gaps(count: number): number[] {
    while (this.has(this.#firstGap)) this.#firstGap += 1
    const gaps: number[] = []
    for (let number = this.#firstGap; gaps.length < count; number += 1) {
      if (!this.has(number)) gaps.push(number)
    }
    return gaps
  }
}

/** Returns the changed slots that have tasks, as they are in the plan. */
export function changedSlots({ plan, service, slotKeys }: ServiceWork): Slot[] {
  return [...slotKeys]
    .map((key) => plan.slots.get(service.id, key))
    .filter((slot) => slot !== undefined)
}

/** The update progress of one slot. */
export interface SlotProgress {
  readonly slot: Slot
  readonly outdated: readonly Task[]
  readonly upToDate: readonly Task[]
  /**
   * `blocked` means that the new task needs the old task's resources. `stuck` means that the new
   * task fits on no node.
   */
  readonly state: 'dirty' | 'busy' | 'blocked' | 'stuck' | 'done'
}

/** The state of a slot on which the promotion of a canary phase depends. */
export type CanarySlot =
  | { readonly state: 'updating' }
  | { readonly state: 'offline'; readonly nodeId: string }
  | { readonly state: 'running'; readonly nodeId: string; readonly sinceMs: number }

/** The state of each slot during a rolling update (`services/rolling-update.ts`). */
export class UpdateProgress {
  /** The slots that take part in the update. */
  readonly slots = new Map<SlotKey, SlotProgress>()
  /** The dirty slots that are waiting to be chosen. */
  readonly queued = new Set<SlotKey>()
  /**
   * The slots whose state depends on the time or on other services' tasks, or is not known yet. The
   * state of any other slot changes only with its own tasks and their nodes.
   */
  readonly unsettled: Set<SlotKey>
  /** Slot key → IDs of its new tasks that count as failures. */
  readonly #failures = new Map<SlotKey, readonly string[]>()
  /** The slots on which the promotion depends. Empty outside a canary phase. */
  readonly canaries = new Map<SlotKey, CanarySlot>()

  constructor(slotKeys: Iterable<SlotKey>) {
    this.unsettled = new Set(slotKeys)
  }

  get failedIds(): string[] {
    return [...this.#failures.values()].flat().toSorted()
  }

  /** `progress` is undefined if the slot does not take part in the update. */
  record(key: SlotKey, progress: SlotProgress | undefined, failedIds: readonly string[]): void {
    const isQueued = progress?.state === 'dirty' && !progress.outdated.every(isUnassigned)
    const isDone =
      progress === undefined || (progress.state === 'done' && !progress.outdated.length)
    setMember(this.queued, key, isQueued)
    setMember(this.unsettled, key, !isQueued && !isDone)
    if (progress === undefined) this.slots.delete(key)
    else this.slots.set(key, progress)
    if (failedIds.length === 0) this.#failures.delete(key)
    else this.#failures.set(key, failedIds)
  }

  recordCanary(key: SlotKey, canary: CanarySlot | undefined): void {
    if (canary === undefined) this.canaries.delete(key)
    else this.canaries.set(key, canary)
  }

  /** Returns the progress of the given slots, in slot order. */
  list(keys: Iterable<SlotKey>): SlotProgress[] {
    const entries = [...keys].flatMap((key) => this.slots.get(key) ?? [])
    return entries.toSorted(({ slot: a }, { slot: b }) => bySlotOrder(a, b))
  }
}
