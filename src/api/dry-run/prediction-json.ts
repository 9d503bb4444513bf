/** The result of a dry run, as the API returns it and `--format json` prints it. */
import { wallTimeText } from '../../base/clock.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Outcome } from '../../control/prediction/prediction.ts'
import type { TaskChange } from '../../control/prediction/task-changes.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { TableName } from '../../store/tables.ts'
import type { StoreView } from '../../store/view.ts'
import { serviceSpecChanges, specChanges, type FieldChange } from './spec-changes.ts'
import { canaryJson, type CanaryJson } from '../services/canary-json.ts'

export interface PredictionJson {
  /** Whether the requests would change an object or a task. */
  readonly Changed: boolean
  /** False if the simulation ran out of time. */
  readonly Complete: boolean
  readonly Objects: readonly ObjectChangeJson[]
  /** The services whose tasks are affected, by name. */
  readonly Services: readonly ServiceChangeJson[]
  /** The number of tasks that the swarm is about to change anyway. They are not listed. */
  readonly UnrelatedTasks: number
  readonly Warnings: readonly string[]
}

export interface ObjectChangeJson {
  readonly Action: 'create' | 'update' | 'remove'
  /** The type of the object, such as `service`. */
  readonly Kind: string
  readonly Name: string
  /** The fields that an update changes. */
  readonly Fields: readonly FieldChange[]
}

export interface ServiceChangeJson {
  readonly Name: string
  readonly Tasks: readonly TaskChangeJson[]
  /** The number of tasks that would keep an old spec, because the update cannot finish. */
  readonly OutdatedTasks: number
  /** Present if the update would stop in its canary phase. */
  readonly Canary?: CanaryJson
}

/** What would happen in one slot. Nodes are given by hostname. */
export interface TaskChangeJson {
  /**
   * `replace` puts a new task on the same node, and `move` on another one. `reload` gives the
   * running task new configs. `pending` is a task that no node accepts.
   */
  readonly Action: TaskChange['action']
  /** Absent in a global service. */
  readonly Slot?: number
  readonly From?: string
  readonly To?: string
  /** Why the task is pending. */
  readonly Reason?: string
  readonly LeftBehind?: { readonly Node: string; readonly Volumes: readonly string[] }
  /** When the copy was taken that the task starts on instead (RFC 3339). */
  readonly CopyTakenAt?: string
  /** Whether the standby takes over on its latest copy, whose time may be unknown. */
  readonly UsesStandby?: boolean
  /** The volumes that move along with the task. */
  readonly TakenAlong?: readonly string[]
}

export function predictionJson(
  { store, written }: { store: StoreView; written: ReadonlyMap<string, TableName> },
  { present, services, isComplete }: Outcome,
  warnings: readonly string[],
): PredictionJson {
  const Objects = [...written].flatMap(([id, table]) => {
    const [before, after] = [present, store].map(
      (view) => view.get(table, id) as UserObject | undefined,
    )
    return objectChange(table, before, after) ?? []
  })
  const Services = services.flatMap(({ serviceId, changes, stillPending, outdated }) => {
    const service = store.get('services', serviceId) ?? present.get('services', serviceId)
    // Existing problems are reported only for the services that the user asked about.
    const isRequested = written.has(serviceId)
    const tasks = isRequested ? [...changes, ...stillPending] : changes
    const OutdatedTasks = isRequested && isComplete ? outdated : 0
    if (service === undefined || tasks.length + OutdatedTasks === 0) return []
    const Tasks = tasks.map((change) => taskChangeJson(present, change))
    const Canary = OutdatedTasks > 0 ? canaryJson(service) : undefined
    return [{ Name: service.spec.Name, Tasks, OutdatedTasks, ...withoutUndefined({ Canary }) }]
  })
  return {
    Changed: Objects.length > 0 || services.some(({ changes }) => changes.length > 0),
    Complete: isComplete,
    Objects,
    Services: Services.toSorted((a, b) => (a.Name < b.Name ? -1 : 1)),
    UnrelatedTasks: services.reduce((sum, { unrelated }) => sum + unrelated, 0),
    Warnings: [...new Set(warnings)],
  }
}

/** The parts of a stored object that users write or know it by. */
interface UserObject {
  readonly id: string
  readonly spec?: ServiceSpec | { readonly Name?: string }
  readonly description?: { readonly hostname: string }
}

/** Returns undefined if the object has no spec, or if its spec stays the same. */
function objectChange(
  table: TableName,
  before: UserObject | undefined,
  after: UserObject | undefined,
): ObjectChangeJson | undefined {
  const { id = '', spec, description } = after ?? before ?? {}
  if (spec === undefined) return undefined
  const subject = { Kind: table.slice(0, -1), Name: description?.hostname ?? spec.Name ?? id }
  if (after === undefined) return { Action: 'remove', ...subject, Fields: [] }
  if (before?.spec === undefined) return { Action: 'create', ...subject, Fields: [] }
  const Fields =
    'TaskTemplate' in before.spec && 'TaskTemplate' in spec
      ? serviceSpecChanges(before.spec, spec)
      : specChanges(before.spec, spec)
  return Fields.length === 0 ? undefined : { Action: 'update', ...subject, Fields }
}

function taskChangeJson(store: StoreView, change: TaskChange): TaskChangeJson {
  const { action, slot, from, to, reason, leftBehind, copyTakenMs, takenAlong } = change
  const hostname = (id: string | undefined): string | undefined =>
    id && (store.get('nodes', id)?.description.hostname ?? id)
  return {
    Action: action,
    ...withoutUndefined({
      Slot: slot === 0 ? undefined : slot,
      From: hostname(from),
      To: hostname(to),
      Reason: reason,
      LeftBehind: leftBehind && { Node: leftBehind.hostname, Volumes: leftBehind.volumes },
      CopyTakenAt: copyTakenMs === undefined ? undefined : wallTimeText(copyTakenMs),
      UsesStandby: change.usesStandby,
      TakenAlong: takenAlong,
    }),
  }
}
