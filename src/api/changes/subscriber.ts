/**
 * Tracks what one client has not received yet. It holds IDs instead of frames, and a frame is built
 * only when the client is ready for it, so a slow client skips intermediate states.
 */
import { redactError } from '../access/reader-view.ts'
import type { StatusReport } from '../problems/status-report.ts'
import type { ChangeFrame, Delta, EventSummary, SourceSummary, TaskSummary } from './change-json.ts'
import { SUMMARY_TABLES } from './replica-summaries.ts'
import type { ChangedIds, ReplicaSummaries } from './replica-summaries.ts'

/** Maximum number of events in a frame. Older ones are dropped. */
export const EVENTS_MAX = 50

/** A client that has missed this many more objects than a table holds gets a reset instead. */
export const MISSED_REMOVALS_MAX = 1_000

/** The state that all clients share. Each member keeps its identity until it changes. */
export interface FeedState {
  readonly source: SourceSummary
  readonly status: StatusReport
  readonly isCurrent: boolean
  /** Undefined if the node has no replica that may be shown. */
  readonly replica: ReplicaSummaries | undefined
}

type FrameContent = Omit<ChangeFrame, 'Time' | 'Freshness'>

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
    const content: FrameContent = {
      ...(isReset && { Reset: true, Source: source }),
      ...((isReset || this.#sent?.status !== status) && { Status: this.#maskStatus(status) }),
      ...(replica && this.#takeObjects(replica, isReset)),
    }
    for (const table of SUMMARY_TABLES) this.#pending[table].clear()
    this.#sent = state
    return content
  }

  #takeObjects({ nodes, services, tasks }: ReplicaSummaries, isReset: boolean): FrameContent {
    const pending = isReset ? undefined : this.#pending
    const Nodes = delta(nodes.byId, pending?.nodes)
    const Services = delta(services.byId, pending?.services)
    const Tasks = delta(tasks.byId, pending?.tasks, (task) => this.#maskTask(task))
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
    const Problems = status.Problems.map((found) => ({
      ...found,
      Reason: redactError(found.Reason),
    }))
    return { ...status, Problems }
  }
}

/** Returns the delta for `ids`, or for the whole table. The result is undefined if it is empty. */
function delta<T>(
  summaries: ReadonlyMap<string, T>,
  ids: Iterable<string> = summaries.keys(),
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
