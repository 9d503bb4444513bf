/**
 * Tells `explain`, `service ps` and `status` why a slot waits. Any node can decide a slot from its
 * replica. Only the leader knows the timers, so here every one of them has just started.
 */
import { seededRandom } from '../../base/random.ts'
import { wallTimeText } from '../../base/clock.ts'
import { delayMsIn } from '../../store/specs/restart-backoff.ts'
import { isTakingOver } from '../../store/specs/task-handover.ts'
import { isTerminal, slotKey, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { slotKeyOf } from '../model/slot-index.ts'
import { isStandby, isUnassigned, shouldRun } from '../model/task-state.ts'
import { Indexes } from '../plan/indexes.ts'
import { Observations } from '../plan/observations.ts'
import { Plan } from '../plan/plan.ts'
import { isLost } from '../model/node-condition.ts'
import { decide } from './decide.ts'
import { hasChanges, type Wait } from './decision.ts'
import { SlotFacts } from './facts.ts'

/** The reason if a rule has something to do, which the leader does at once if there is one. */
export const LEADER_WAIT = 'waiting for the leader to act'

export interface SlotWait extends Wait {
  readonly rule: string
}

/** Returns what the rules say about the slot of `task`, which may concern another of its tasks. */
export function slotWait(store: StoreView, task: Task, wallMs: number): SlotWait | undefined {
  const service = store.get('services', task.serviceId)
  if (service === undefined) return undefined
  const observations = new Observations(0)
  const leases = { heldUntilMs: () => 1 }
  const context = { nowMs: 0, at: wallTimeText(wallMs), random: seededRandom(0), leases }
  const indexes = new Indexes(store, store.find('tasks', 'slot', slotKey(task)))
  const plan = new Plan(store, { ...context, observations }, undefined, indexes)
  const decision = decide(new SlotFacts({ plan, service, observations }, slotKeyOf(task)))
  if (decision === undefined) return undefined
  const { rule, wait } = decision
  if (hasChanges(decision)) return { rule, task, reason: LEADER_WAIT }
  return wait && { ...wait, rule }
}

/**
 * Returns the wait that concerns the task itself. Most tasks are running or starting, and need no
 * decision. A pending task has the scheduler's reason in its status.
 */
export function taskWait(store: StoreView, task: Task, wallMs: number): SlotWait | undefined {
  if (!shouldRun(task) || isUnassigned(task) || isStandby(task)) return undefined
  const { state, err, message } = task.status
  const isBackoff = state === 'accepted' && delayMsIn(message) !== undefined
  if (isBackoff && !isLost(store, task)) return { rule: 'restart', task, reason: message }
  const isHeldUp = state !== 'running' && (err !== undefined || isTakingOver(task))
  const mayWait = isHeldUp || task.desiredState === 'ready' || isTerminal(state)
  const wait = mayWait || isLost(store, task) ? slotWait(store, task, wallMs) : undefined
  return wait?.task.id === task.id ? wait : undefined
}
