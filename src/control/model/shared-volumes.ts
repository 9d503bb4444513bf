/**
 * A volume belongs to a node, and every task there that names it uses the same files. Slots that
 * share a volume therefore have to be copied and moved together.
 */
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { holdsResources, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isUnassigned } from './task-state.ts'
import { persistentMounts, volumeNames } from './task-volumes.ts'

type Located = Pick<SlotVolumes, 'current'>

export function overlaps(a: readonly string[], b: readonly string[]): boolean {
  return a.some((name) => b.includes(name))
}

/** Returns the sorted names of the volumes of all the records. */
export function volumesOf(records: readonly Located[]): string[] {
  return [...new Set(records.flatMap(({ current }) => current.volumes))].toSorted()
}

/** Groups the records of one node that share volumes, directly or through other records. */
export function sharingGroups<T extends Located>(records: readonly T[]): T[][] {
  const groupOf = new Map<string, T[]>()
  for (const record of records) {
    const joined = new Set(record.current.volumes.map((name) => groupOf.get(name) ?? []))
    const group = [...[...joined].flat(), record]
    for (const name of volumesOf(group)) groupOf.set(name, group)
  }
  return [...new Set(groupOf.values())]
}

/** Returns the tasks that were assigned to the node and mount any of the volumes, ended or not. */
export function tasksMounting(
  store: StoreView,
  nodeId: string,
  volumes: readonly string[],
): Task[] {
  return store.find('tasks', 'nodeId', nodeId).filter((task) => {
    if (task.spec.ContainerSpec.Mounts === undefined || isUnassigned(task)) return false
    return overlaps(volumeNames(store, task, persistentMounts(task.spec)), volumes)
  })
}

/** Returns the tasks that use any of the volumes on the node, or that the node may restart. */
export function usersOf(store: StoreView, nodeId: string, volumes: readonly string[]): Task[] {
  return tasksMounting(store, nodeId, volumes).filter(holdsResources)
}

/** Returns the records of existing services whose data is in any of the volumes on the node. */
export function ownersOf(
  store: StoreView,
  nodeId: string,
  volumes: readonly string[],
): SlotVolumes[] {
  return store
    .find('slotVolumes', 'nodeId', nodeId)
    .filter(({ serviceId, current }) => serviceId !== '' && overlaps(current.volumes, volumes))
}
