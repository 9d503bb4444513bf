/**
 * What differs about volumes while a swarm has the format of an earlier release. The other files
 * write records in the latest format, and read them through `slot-data.ts`.
 */
import { features, requiredRelease } from '../../store/features.ts'
import { dataPolicy } from '../../store/specs/data-policy.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotData, SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { shouldRun } from '../model/task-state.ts'
import { hasStarted } from '../model/task-volumes.ts'

/** Formats 1 and 2 have no records, so a slot's data is derived from its task history. */
export function keepsRecords(store: StoreView): boolean {
  return features(store).slotVolumes
}

/**
 * Up to format 3, a volume is only a name on a node. No node reports or checks it, so data is never
 * looked for outside the slot's own record, and a service has no partners.
 */
export function knowsOnlyNames(store: StoreView): boolean {
  return !features(store).volumeIdentities
}

export const PARTNERS_RELEASE = requiredRelease('volumeIdentities')

/** Returns the release that all nodes still need for a move. An older one may store the label. */
export function releaseForMoves(store: StoreView): string | undefined {
  return features(store).volumeMoves ? undefined : requiredRelease('volumeMoves')
}

/** Returns the record without the fields that the swarm's format lacks. */
export function storable<T extends SlotData>(store: StoreView, record: T): T {
  if (!knowsOnlyNames(store)) return record
  const older = { ...record }
  for (const name of ['claims', 'earlier', 'replaced', 'isNodeRevoked'])
    Reflect.deleteProperty(older, name)
  return older
}

/** In format 3, a service that is created again finds neither its copies nor its notices. */
export function releasedRecord(store: StoreView, record: SlotVolumes): SlotVolumes {
  const { id, slot, current, meta } = record
  const kept = knowsOnlyNames(store) ? { id, slot, current, abandoned: [], meta } : record
  return { ...kept, serviceId: '' }
}

/**
 * Returns the task that says which volumes a slot mounts while none of its tasks is using them. The
 * slot may have to move them before any can start. Format 3 prefers a task that has started.
 */
export function taskToRecord(store: StoreView, { spec }: Service, tasks: Task[]): Task | undefined {
  const last = tasks.findLast(hasStarted)
  if (!knowsOnlyNames(store)) return tasks.findLast(shouldRun) ?? last
  return last ?? (dataPolicy(spec).onDrain === 'move' ? tasks.at(-1) : undefined)
}
