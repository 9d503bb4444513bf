/**
 * Tracks what one client has not received yet. It holds IDs instead of frames, and a frame is built
 * only when the client is ready for it, so a slow client skips intermediate states.
 */
import { isTerminal } from '../../store/tables/tasks.ts'
import { redactError } from '../access/reader-view.ts'
import type { Problem } from '../problems/problem.ts'
import type { StatusReport } from '../problems/status-report.ts'
import type { ChangeFrame, Delta, EventSummary, SourceSummary, TaskSummary } from './change-json.ts'
import { SUMMARY_TABLES, type ChangedIds, type ReplicaSummaries } from './replica-summaries.ts'

/** Maximum number of events in a frame. Older ones are dropped. */
export const EVENTS_MAX = 50

/** A client that has missed this many more objects than a table holds gets a reset instead. */
export const MISSED_REMOVALS_MAX = 1_000

/** A longer task history is sent after a reset, so that a client can show the present sooner. */
export const RESET_HISTORY_MAX = 500

/** The state that all clients share. Each member keeps its identity until it changes. */
export interface FeedState {
  readonly source: SourceSummary
  readonly status: StatusReport
  readonly isCurrent: boolean
  /** Undefined if the node has no replica that may be shown. */
  readonly replica: ReplicaSummaries | undefined
}

type FrameContent = Omit<ChangeFrame, 'Time' | 'Freshness'>

type ObjectIds = Readonly<Record<keyof ChangedIds, Iterable<string>>>

export class Subscriber {
  readonly #isReadOnly: boolean
  readonly #pending = {
    nodes: new Set<string>(),
    services: new Set<string>(),
    tasks: new Set<string>(),
  }
  #events: readonly EventSummary[] = []
  /** The state as of the last frame. Undefined if the next frame must hold everything. */
  #sent: FeedState | undefined

  constructor({ isReadOnly }: { readonly isReadOnly: boolean }) {
    this.#isReadOnly = isReadOnly
  }

  addChanges(changed: ChangedIds, replica: ReplicaSummaries): void {
    for (const table of SUMMARY_TABLES) {
      if (this.#sent === undefined) return
      const pending = this.#pending[table]
      for (const id of changed[table]) pending.add(id)
      if (pending.size > replica[table].byId.size + MISSED_REMOVALS_MAX) this.#sent = undefined
    }
  }

  addEvents(events: readonly EventSummary[]): void {
    this.#events = [...this.#events, ...events].slice(-EVENTS_MAX)
  }

  hasUpdate(state: FeedState): boolean {
    const sent = this.#sent
    if (sent?.source !== state.source || sent.replica !== state.replica) return true
    if (sent.status !== state.status || sent.isCurrent !== state.isCurrent) return true
    if (state.replica === undefined) return false
    return this.#events.length > 0 || SUMMARY_TABLES.some((table) => this.#pending[table].size > 0)
  }

  /** Returns everything that the client lacks, and considers it sent. */
  take(state: FeedState): FrameContent {
    const { source, status, replica } = state
    const isReset = this.#sent?.source !== source || this.#sent.replica !== replica
    const deferred = isReset && replica ? deferredHistory(replica) : new Set<string>()
    const content: FrameContent = {
      ...(isReset && { Reset: true, Source: source }),
      ...(deferred.size > 0 && { HistoryFollows: true }),
      ...((isReset || this.#sent?.status !== status) && { Status: this.#maskStatus(status) }),
      ...(replica &&
        this.#takeObjects(replica, isReset ? allBut(replica, deferred) : this.#pending)),
    }
    for (const table of SUMMARY_TABLES) this.#pending[table].clear()
    this.#pending.tasks = deferred
    this.#sent = state
    return content
  }

  #takeObjects({ nodes, services, tasks }: ReplicaSummaries, ids: ObjectIds): FrameContent {
    const Nodes = delta(nodes.byId, ids.nodes)
    const Services = delta(services.byId, ids.services)
    const Tasks = delta(tasks.byId, ids.tasks, (task) => this.#maskTask(task))
    const Events = this.#events
    this.#events = []
    return {
      ...(Nodes && { Nodes }),
      ...(Services && { Services }),
      ...(Tasks && { Tasks }),
      ...(Events.length > 0 && { Events }),
    }
  }

  #maskTask(task: TaskSummary): TaskSummary {
    if (!this.#isReadOnly || task.Err === undefined) return task
    return { ...task, Err: redactError(task.Err) }
  }

  #maskStatus(status: StatusReport): StatusReport {
    if (!this.#isReadOnly) return status
    return { ...status, Problems: status.Problems.map(maskProblem) }
  }
}

function maskProblem(problem: Problem): Problem {
  const { Reason, Includes } = problem
  const included = Includes && { Includes: Includes.map(maskProblem) }
  return { ...problem, Reason: redactError(Reason), ...included }
}

function deferredHistory({ tasks }: ReplicaSummaries): Set<string> {
  const history = tasks.byId
    .values()
    .filter((task) => isTerminal(task.State) && task.DesiredState === 'shutdown')
  const ids = new Set(history.map(({ ID }) => ID))
  return ids.size > RESET_HISTORY_MAX ? ids : new Set()
}

function allBut(
  { nodes, services, tasks }: ReplicaSummaries,
  taskIds: ReadonlySet<string>,
): ObjectIds {
  const rest = tasks.byId.keys().filter((id) => !taskIds.has(id))
  return { nodes: nodes.byId.keys(), services: services.byId.keys(), tasks: rest }
}

/** Returns the delta for `ids`, or undefined if it is empty. */
function delta<T>(
  summaries: ReadonlyMap<string, T>,
  ids: Iterable<string>,
  mask = (summary: T): T => summary,
): Delta<T> | undefined {
  const Put: T[] = []
  const Removed: string[] = []
  for (const id of ids) {
    const summary = summaries.get(id)
    if (summary === undefined) Removed.push(id)
    else Put.push(mask(summary))
  }
  if (Put.length + Removed.length === 0) return undefined
  return { ...(Put.length > 0 && { Put }), ...(Removed.length > 0 && { Removed }) }
}
