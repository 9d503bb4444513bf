/** Groups a service's tasks by slot, and measures how far an update has got. */
import type { ServiceSummary, TaskSummary } from '../../../../../api/changes/change-json.ts'
import { hasEnded, isWanted, slotKey } from '../../swarm/states.ts'

export interface Slot {
  readonly key: string
  /** The task that is meant to run or, if there is none, the newest one. */
  readonly current: TaskSummary
  /** All of the slot's tasks, newest first. */
  readonly attempts: readonly TaskSummary[]
}

/** `tasks` must belong to one service. */
export function slotsOf(tasks: readonly TaskSummary[]): readonly Slot[] {
  const newestFirst = tasks.toSorted((a, b) => Date.parse(b.CreatedAt) - Date.parse(a.CreatedAt))
  return [...Map.groupBy(newestFirst, slotKey)]
    .flatMap(([key, attempts]) => {
      const current = attempts.find((task) => isWanted(task) && !hasEnded(task)) ?? attempts[0]
      return current === undefined ? [] : [{ key, current, attempts }]
    })
    .toSorted((a, b) => a.current.Slot - b.current.Slot || a.key.localeCompare(b.key))
}

export interface UpdateProgress {
  /** Replicas that run the current spec. */
  readonly updated: number
  /** Tasks that still run an earlier spec. */
  readonly outdated: number
  readonly total: number
}

export function updateProgress(
  { DesiredTasks: total }: Pick<ServiceSummary, 'DesiredTasks'>,
  tasks: readonly TaskSummary[],
): UpdateProgress {
  const running = tasks.filter(({ State }) => State === 'running')
  const updated = running.filter((task) => isWanted(task) && task.IsOutdated !== true).length
  const outdated = running.filter(({ IsOutdated }) => IsOutdated === true).length
  return { updated: Math.min(updated, total), outdated, total }
}

/** Says why a task is in its state: its error, or else the node's message. */
export function reasonOf({ Err, Message, State, ExitCode }: TaskSummary): string {
  if (Err !== undefined) return Err
  if (State === 'complete') return `exited with code ${ExitCode ?? 0}`
  if (State === 'shutdown' && Message === State) return 'stopped by the swarm'
  return Message === State ? '' : Message
}
