/**
 * Finds the nodes and tasks whose stored state cannot be trusted. Only a leader marks a node as
 * down, so without one, a dead node stays ready in the replica and its tasks stay running.
 */
import type { ApiComponents } from '../components.ts'
import type { SwarmControl } from '../../cluster/interfaces.ts'
import {
  countsAsRunning,
  serviceCounts,
  type ServiceCounts,
} from '../../control/commands/commands.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { shownTasks, type TaskFilter } from '../../store/specs/standby.ts'

export type Contact = Pick<SwarmControl, 'freshness' | 'reachability'>

export function hasLostContact(swarm: Contact, nodeId: string): boolean {
  return !swarm.freshness().isCurrent && swarm.reachability(nodeId) !== 'reachable'
}

/** Returns the store for listing tasks. While there is a leader, all nodes list the same. */
export function listedStore(
  components: Pick<ApiComponents, 'swarm' | 'observed'>,
  store: StoreView,
): StoreView {
  return components.swarm.freshness().isCurrent ? store : (components.observed?.() ?? store)
}

export function isNodeUnknown(swarm: Contact, { id, status }: Node): boolean {
  return status.state === 'ready' && hasLostContact(swarm, id)
}

export function isTaskUnknown(swarm: Contact, { nodeId, status }: Task): boolean {
  return nodeId !== '' && !isTerminal(status.state) && hasLostContact(swarm, nodeId)
}

export interface KnownCounts extends ServiceCounts {
  /** The tasks that were running at the last contact. They are not in `runningTasks`. */
  readonly unknownTasks: number
}

export function knownCounts(
  swarm: Contact,
  store: StoreView,
  service: Service,
  shown?: TaskFilter,
): KnownCounts {
  const all = shownTasks(store.find('tasks', 'serviceId', service.id), shown)
  const counts = serviceCounts(store, service, all)
  const tasks = swarm.freshness().isCurrent ? [] : all
  const unknown = tasks.filter((task) => countsAsRunning(store, task) && isTaskUnknown(swarm, task))
  return {
    ...counts,
    runningTasks: counts.runningTasks - unknown.length,
    unknownTasks: unknown.length,
  }
}
