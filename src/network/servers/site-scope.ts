/**
 * Decides which of a service's tasks this node may use under `skein.locality`. The balancers and
 * DNS share these rules.
 *
 * The kernel has one table for all callers on a node, so a caller's site is that of its node. After
 * a node is moved to another site, it may briefly run tasks that are bound to the former one. Those
 * must not reach the new site's replicas, so `site` admits no task until they have ended.
 */
import { localityOf } from '../../store/specs/locality.ts'
import { siteOf, siteOfTask } from '../../store/specs/node-labels.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { Change, StoreView } from '../../store/view.ts'

export interface SiteScope {
  /** Whether the task may get any traffic from this node. */
  readonly admits: (task: Task) => boolean
  /** While a task that passes this test is serving, the others get no new connections. */
  readonly prefers: (task: Task) => boolean
}

const ALL_SITES: SiteScope = { admits: () => true, prefers: () => true }

export function siteScope(store: StoreView, nodeId: string, service: Service): SiteScope {
  const locality = localityOf(service.spec.Labels)
  if (locality === undefined) return ALL_SITES
  const site = siteOf(store.get('nodes', nodeId))
  const isAtSite = (task: Task): boolean =>
    siteOfTask(task, store.get('nodes', task.nodeId)) === site
  if (locality === 'prefer-site') return { ...ALL_SITES, prefers: isAtSite }
  const isMoving = store.find('tasks', 'nodeId', nodeId).some((task) => isVisitor(task, site))
  return { ...ALL_SITES, admits: (task) => !isMoving && isAtSite(task) }
}

/** Whether a change affects the scope of every service, as seen from the node `nodeId`. */
export function changesOwnSite(store: StoreView, nodeId: string, change: Change): boolean {
  if (change.table === 'nodes') {
    return change.id === nodeId && siteOf(change.before) !== siteOf(change.after)
  }
  if (change.table !== 'tasks') return false
  const site = siteOf(store.get('nodes', nodeId))
  const isOwnVisitor = (task: Task | undefined): boolean =>
    task?.nodeId === nodeId && isVisitor(task, site)
  return isOwnVisitor(change.before) !== isOwnVisitor(change.after)
}

/** Whether the task is bound to a site other than `site`, and may still be running. */
function isVisitor(task: Task, site: string): boolean {
  return (task.site ?? site) !== site && !isTerminal(task.status.state)
}
