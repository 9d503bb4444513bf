/** The filters for tasks that are bound to a site (`model/site-slots.ts`). */
import { pluralise } from '../../base/wording.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan/plan.ts'
import { isAtSite } from '../model/site-slots.ts'
import { isForeignVolume } from '../volumes/site-volumes.ts'
import { formatVolumes, persistentMounts, volumeNames } from '../model/task-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import type { NodeUsage } from '../plan/node-usage.ts'

interface Requirements {
  readonly task: Task
  readonly store: StoreView
}

interface Rejection {
  readonly requirements: Requirements
  readonly usages: readonly NodeUsage[]
}

export const site = {
  name: 'site',
  isRelevant: ({ task }: Requirements): boolean => task.site !== undefined,
  accepts: ({ task }: Requirements, { node }: NodeUsage): boolean => isAtSite(node, task.site),
  explain: (nodes: number, { requirements: { task } }: Rejection): string =>
    `${pluralise(nodes, 'node')} not at site ${task.site}`,
}

export const siteData = {
  name: 'site-data',
  isRelevant: ({ task }: Requirements): boolean => task.site !== undefined,
  accepts: (requirements: Requirements, usage: NodeUsage): boolean =>
    foreignVolumes(requirements, usage).length === 0,
  explain(nodes: number, { requirements, usages }: Rejection): string {
    const names = new Set(usages.flatMap((usage) => foreignVolumes(requirements, usage)))
    return `another site's data is in ${formatVolumes([...names])} on ${pluralise(nodes, 'node')}`
  },
}

function foreignVolumes({ task, store }: Requirements, { node }: NodeUsage): string[] {
  if (task.site === undefined || !isAtSite(node, task.site)) return []
  const names = volumeNames(store, { ...task, nodeId: node.id }, persistentMounts(task.spec))
  return names.filter((name) => isForeignVolume(store, node.id, name))
}

/** Returns the load of the nodes at the task's site, or of all nodes if it is not bound to one. */
export function usagesFor({ store, allocations }: Plan, task: Pick<Task, 'site'>): NodeUsage[] {
  if (task.site === undefined) return allocations.usages()
  return store.find('nodes', 'site', task.site).flatMap(({ id }) => allocations.usageOf(id) ?? [])
}
