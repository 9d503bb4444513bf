/**
 * The state of each slot during a rolling update (`services/rolling-update.ts`), kept between
 * passes.
 */
import { setMember } from '../../base/set-member.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { bySlotOrder, type Slot, type SlotKey } from '../model/slot-index.ts'
import { isUnassigned } from '../model/task-state.ts'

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
