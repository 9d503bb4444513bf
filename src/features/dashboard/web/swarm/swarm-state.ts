/** The browser's copy of the swarm, built from the frames of `GET /skein/changes`. */
import type {
  ChangeFrame,
  Delta,
  EventSummary,
  NodeSummary,
  ServiceSummary,
  SourceSummary,
  TaskSummary,
} from '../../../../api/changes/change-json.ts'
import type { StatusReport } from '../../../../api/problems/status-report.ts'

const EVENTS_MAX = 100

/** Objects and maps keep their identity until they change. Maps are keyed by ID. */
export interface SwarmState {
  readonly source: SourceSummary
  readonly status: StatusReport
  readonly nodes: ReadonlyMap<string, NodeSummary>
  readonly services: ReadonlyMap<string, ServiceSummary>
  /** Includes the tasks that have ended but are kept as history. */
  readonly tasks: ReadonlyMap<string, TaskSummary>
  /** Whether the ended tasks of a large swarm are still on their way. */
  readonly isAwaitingHistory: boolean
  /** Oldest first. */
  readonly events: readonly EventSummary[]
}

export const EMPTY_STATE: SwarmState = {
  source: { NodeID: '', Name: '', Version: '', State: 'inactive', IsManager: false },
  status: { Swarm: '', Leader: '', Nodes: '', Services: '', Problems: [] },
  nodes: new Map(),
  services: new Map(),
  tasks: new Map(),
  isAwaitingHistory: false,
  events: [],
}

/** Returns `state` itself if the frame is only a heartbeat. */
export function applyFrame(state: SwarmState, frame: ChangeFrame): SwarmState {
  const before = frame.Reset === true ? EMPTY_STATE : state
  const next: SwarmState = {
    source: frame.Source ?? state.source,
    status: frame.Status ?? state.status,
    nodes: applyDelta(before.nodes, frame.Nodes),
    services: applyDelta(before.services, frame.Services),
    tasks: applyDelta(before.tasks, frame.Tasks),
    isAwaitingHistory: frame.HistoryFollows === true,
    events: frame.Events ? [...state.events, ...frame.Events].slice(-EVENTS_MAX) : state.events,
  }
  const names = Object.keys(next) as (keyof SwarmState)[]
  return names.every((name) => next[name] === state[name]) ? state : next
}

function applyDelta<T extends { readonly ID: string }>(
  objects: ReadonlyMap<string, T>,
  delta: Delta<T> | undefined,
): ReadonlyMap<string, T> {
  if (delta === undefined) return objects
  const next = new Map(objects)
  for (const id of delta.Removed ?? []) next.delete(id)
  for (const object of delta.Put ?? []) next.set(object.ID, object)
  return next
}

/** Finds a node or a service by its ID or, failing that, by its name. */
export function findByName<T extends { readonly Name: string }>(
  objects: ReadonlyMap<string, T>,
  reference: string,
): T | undefined {
  return objects.get(reference) ?? [...objects.values()].find(({ Name }) => Name === reference)
}
