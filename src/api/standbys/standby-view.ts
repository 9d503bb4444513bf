/**
 * What the API knows about standbys. The store may not show a takeover yet, so the standbys feature
 * asks the nodes.
 */
import { visibleTask, type TaskFilter } from '../../store/specs/standby.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { SwarmControl } from '../../cluster/interfaces.ts'
import type { Problem } from '../problems/problem.ts'
import type { StandbyJson } from './standby-json.ts'

export interface StandbyReport {
  readonly standbys: readonly StandbyJson[]
  readonly problems: readonly Problem[]
}

export interface StandbyView {
  /** Asks the nodes whose answers are old or, with `isForced`, all of them. */
  refresh(options?: { readonly isForced: boolean }): Promise<void>
  report(): StandbyReport
  /** Returns the task as users should see it. After a local restart, the result has another ID. */
  readonly shown: TaskFilter
}

export interface StandbyParts {
  /** Returns undefined while no service has standbys. */
  readonly standbys?: () => StandbyView | undefined
  /** The tasks that an operator holds on this node. */
  readonly heldTasks?: () => readonly Task[]
}

interface Sources {
  readonly features: readonly StandbyParts[]
}

const UNUSED: StandbyView = {
  refresh: () => Promise.resolve(),
  report: () => ({ standbys: [], problems: [] }),
  shown: visibleTask,
}

export function standbyView({ features }: Sources): StandbyView {
  return features.find(({ standbys }) => standbys)?.standbys?.() ?? UNUSED
}

/** With a leader, the store soon shows every takeover, so the nodes are asked only without one. */
export async function currentTaskFilter(
  components: Sources & { readonly swarm: Pick<SwarmControl, 'freshness'> },
): Promise<TaskFilter> {
  const view = standbyView(components)
  if (view !== UNUSED && !components.swarm.freshness().isCurrent) await view.refresh()
  return view.shown
}

export function ownHeldTasks({ features }: Sources): readonly Task[] {
  return features.flatMap(({ heldTasks }) => heldTasks?.() ?? [])
}
