/**
 * The history of one task. The swarm stores only a task's current state, so the history consists of
 * its creation, the start of its container, and the states that this page has seen.
 */
import type { TaskSummary } from '../../../../../api/changes/change-json.ts'
import { reasonOf } from '../service/slots.ts'

export interface Step {
  readonly time: string
  readonly title: string
  readonly reason: string
}

/** Appends `task` unless it shows the same as the last entry. */
export function withObservation(
  seen: readonly TaskSummary[],
  task: TaskSummary,
): readonly TaskSummary[] {
  const last = seen.at(-1)
  const isSame =
    last?.State === task.State && last.Health === task.Health && reasonOf(last) === reasonOf(task)
  return isSame ? seen : [...seen, task].slice(-OBSERVATIONS_MAX)
}

/** The reason of a pending task can change any number of times. */
const OBSERVATIONS_MAX = 50

const BEFORE_START = new Set(['new', 'pending', 'assigned', 'accepted', 'preparing', 'ready'])

/** Steps are ordered by state and not by time, because the times come from different clocks. */
export function timeline(seen: readonly TaskSummary[], startedAt: string | undefined): Step[] {
  const [first] = seen
  if (first === undefined) return []
  const steps = seen.map((task) => ({
    time: task.Timestamp,
    title: task.Health === undefined ? task.State : `${task.State} (${healthText(task.Health)})`,
    reason: reasonOf(task),
  }))
  // Docker's API reports the year 1 for a container that has never started.
  if (startedAt !== undefined && Date.parse(startedAt) > 0) {
    const index = seen.findLastIndex(
      ({ State, Health }) => BEFORE_START.has(State) || (State === 'starting' && !Health),
    )
    steps.splice(index + 1, 0, { time: startedAt, title: 'container started', reason: '' })
  }
  return [{ time: first.CreatedAt, title: 'created', reason: '' }, ...steps]
}

function healthText(health: NonNullable<TaskSummary['Health']>): string {
  return health === 'starting' ? 'waiting for the health check' : health
}
