/** What the rule table (`rules.ts`) is asked, and what it answers. */
import type { RebalanceEntry } from '../../store/tables/rebalance-status.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { TaskSeed } from '../state/slots.ts'

interface ChoiceDetails {
  /** `others` are more empty slots, which get the same task. */
  readonly fill: { readonly others: readonly number[] }
  readonly 'scale-down': unknown
  readonly evict: { readonly task: Task; readonly reason: string }
  readonly update: unknown
  readonly 'free-resources': unknown
  readonly 'hand-over-update': unknown
  readonly rebalance: { readonly entry: RebalanceEntry }
}

export type ChoiceOf<T extends keyof ChoiceDetails> = {
  [K in T]: { readonly type: K } & ChoiceDetails[K]
}[T]

/** What a slot has been chosen for, by a planner that compares it with other slots. */
export type Choice = ChoiceOf<keyof ChoiceDetails>

export interface NewTask extends TaskSeed {
  /** The service, with the spec that the task gets. */
  readonly source: Service
  /** More slots that get the same task, as many as fit in the transaction. */
  readonly alsoIn?: readonly number[]
}

/** Why a rule leaves a task as it is, in the words that users see. */
export interface Wait {
  readonly task: Task
  readonly reason: string
}

/**
 * The changes that a rule asks for. They are written in one transaction. Only a step that does
 * nothing but stop or remove tasks may be split, in the order of its lists.
 */
export interface Step {
  readonly create?: NewTask | undefined
  readonly start?: Task | undefined
  readonly stop?: readonly Task[]
  /** Tasks that are stopped, and then deleted from the history. */
  readonly remove?: readonly Task[]
  /** Tasks that are created or changed as given, and new versions of the other objects. */
  readonly tasks?: readonly Task[]
  readonly service?: Service | undefined
  readonly records?: readonly SlotVolumes[]
  /** Whether the transaction must fail if a node first reports on a task that it stops. */
  readonly isGuarded?: true
  readonly wait?: Wait | undefined
  /**
   * The monotonic time at which the slot must be decided again, even if nothing changes. It is
   * infinity if only a change can end the wait.
   */
  readonly wakeAtMs?: number | undefined
  /** Whether the later rules must wait until then too. */
  readonly holds?: true
}

export interface Decision extends Step {
  readonly rule: string
}

export function hasChanges(step: Step): boolean {
  return !isSeparable(step) || Boolean(step.stop?.length) || Boolean(step.remove?.length)
}

/** Whether the step does nothing but stop or remove tasks. */
export function isSeparable({ create, start, tasks, service, records, isGuarded }: Step): boolean {
  return (create ?? start ?? tasks?.[0] ?? service ?? records?.[0] ?? isGuarded) === undefined
}
