/** Sums up what a slot's tasks on this node are doing. */
import { compareTaskStates, isTerminal } from '../../store/tables/tasks.ts'
import type { Activity } from '../../store/takeover-rule.ts'
import type { TaskRunner } from '../task-runner.ts'

/** A task without a health check has to stay up for this long to prove that it works. */
const STEADY_MS = 3_000

export type SlotRunner = Pick<
  TaskRunner,
  'task' | 'status' | 'record' | 'shouldRun' | 'gatePosition' | 'isEnding' | 'ranMs'
>

export interface SlotActivity {
  /** The task that is furthest along or, between two tasks, the one that has ended last. */
  readonly runner: SlotRunner | undefined
  readonly activity: Activity
  readonly isStopped: boolean
}

export function slotActivity(runners: readonly SlotRunner[]): SlotActivity {
  const live = runners
    .filter(({ shouldRun, status }) => shouldRun && !isTerminal(status.state))
    .toSorted((a, b) => compareTaskStates(a.status.state, b.status.state))
    .at(-1)
  const active = runners.filter(mayHaveContainer)
  const isAlone = active.every((runner) => runner === live)
  return {
    runner: live ?? runners.toSorted(byAge).at(-1),
    activity: live === undefined ? 'idle' : activityOf(live, isAlone),
    isStopped: active.length === 0,
  }
}

/** Whether the node could not even start the slot's last task, nor any since. */
export function failsToStart(runners: readonly SlotRunner[]): boolean {
  const last = runners
    .toSorted(byAge)
    .findLast(({ status }) => isTerminal(status.state) || status.container !== undefined)
  if (last?.status.state === 'rejected') return true
  return last?.status.state === 'failed' && last.status.message === 'starting'
}

function byAge({ task: a }: SlotRunner, { task: b }: SlotRunner): number {
  return a.meta.createdVersion - b.meta.createdVersion || a.attempt - b.attempt
}

function mayHaveContainer({ status: { state }, gatePosition, isEnding }: SlotRunner): boolean {
  if (isTerminal(state)) return isEnding
  if (gatePosition === 'before') return compareTaskStates(state, 'starting') >= 0
  return gatePosition !== 'waiting'
}

/** A task that waits for another task of its slot to stop is not stuck. */
function activityOf(runner: SlotRunner, isAlone: boolean): Activity {
  const { status, record, gatePosition } = runner
  if (record.isHeld === true) return 'idle'
  const isWaiting = status.err !== undefined && compareTaskStates(status.state, 'starting') < 0
  if (isWaiting && isAlone) return 'stuck'
  // Before the gate, a state may be the one that was saved before a power cut.
  if (gatePosition !== 'passed') return 'idle'
  const isSteady = status.health === 'healthy' || (runner.ranMs() ?? Infinity) >= STEADY_MS
  return status.state === 'running' && isSteady ? 'running' : 'starting'
}
