/**
 * Finds the services that depend on a node's role through a `node.role` constraint. The swarm asks
 * before it changes a role by itself (`cluster/roles/repair-plan.ts`).
 */
import { dataPolicy } from '../../store/specs/data-policy.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import { wantsStandby } from '../../store/specs/standby.ts'
import { type Node, acceptsNewTasks } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { specsInUse } from '../model/canaries.ts'
import { serviceMode } from '../model/service-mode.ts'
import { expressionMatcher, type NodeMatcher } from '../model/constraints.ts'
import { fitsOn } from '../scheduler/filters.ts'
import { NodeUsage } from '../plan/node-usage.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'
import { buildRequirements, type TaskRequirements } from '../scheduler/requirements.ts'

type Role = Node['spec']['Role']

/**
 * Returns the services that lack their data, a standby or room for a task unless `nodes` have
 * `role`. The nodes may have either role at the moment.
 */
export function roleDependents(store: StoreView, nodes: readonly Node[], role: Role): Service[] {
  const others = new OtherNodes(store, nodes)
  const otherRole = role === 'manager' ? 'worker' : 'manager'
  return store.list('services').filter((service) =>
    specsInUse(service).some(({ TaskTemplate }) => {
      const matches = expressionMatcher(TaskTemplate.Placement?.Constraints)
      return nodes
        .filter((node) => matches(withRole(node, role)) && !matches(withRole(node, otherRole)))
        .some((node) => !others.maybeReplace(withRole(node, role), service, matches))
    }),
  )
}

/**
 * Whether a service would start without its data if the lost manager came back as a worker. A
 * service that waits for its data, or moves it, only needs the node to regain its role afterwards.
 */
export function risksData(store: StoreView, manager: Node): boolean {
  return roleDependents(store, [manager], 'manager').some(({ id, spec }) => {
    if (dataPolicy(spec).onDrain !== 'leave') return false
    return hasData(store, manager, id) && store.find('tasks', 'serviceId', id).some(shouldRun)
  })
}

function hasData(store: StoreView, node: Node, serviceId: string): boolean {
  return store.find('slotVolumes', 'nodeId', node.id).some((each) => each.serviceId === serviceId)
}

function withRole(node: Node, Role: Role): Node {
  return { ...node, spec: { ...node.spec, Role } }
}

/** The nodes that could take over. Each task that they take counts towards their load. */
class OtherNodes {
  readonly #store: StoreView
  readonly #nodes: readonly Node[]
  readonly #usages = new Map<string, NodeUsage>()

  constructor(store: StoreView, excluded: readonly Node[]) {
    this.#store = store
    this.#nodes = store
      .list('nodes')
      .filter((node) => acceptsNewTasks(node) && excluded.every(({ id }) => id !== node.id))
  }

  /** Returns whether the service can do without `node`. */
  maybeReplace(node: Node, service: Service, matches: NodeMatcher): boolean {
    const store = this.#store
    if (hasData(store, node, service.id)) return false
    const eligible = this.#nodes.filter(matches)
    const neighbours = eligible.filter((other) => siteOf(other) === siteOf(node))
    if ((isPerSite(store, service.spec) ? neighbours : eligible).length === 0) return false
    const tasks = store.find('tasks', 'serviceId', service.id).filter(shouldRun)
    if (wantsStandby(service.spec.Labels)) {
      // A pair stays within its site, and has no protection while one of its tasks is replaced.
      const hosts = neighbours.length === 1 ? [node, ...neighbours] : [node]
      if (tasks.some(({ nodeId }) => hosts.some(({ id }) => id === nodeId))) return false
    }
    if (serviceMode(service.spec).startsWith('global')) return true
    return tasks.every((task) => {
      const requirements = (): TaskRequirements => buildRequirements(task, service, store)
      if (!isUnassigned(task))
        return task.nodeId !== node.id || this.#maybePlace(requirements(), eligible)
      // Load is ignored here, or a service with too many replicas would keep adding managers.
      const suits = (each: Node): boolean => fitsOn(requirements(), new NodeUsage(each))
      return eligible.some(suits) || !suits(node)
    })
  }

  #maybePlace(requirements: TaskRequirements, nodes: readonly Node[]): boolean {
    const chosen = nodes.find((node) => fitsOn(requirements, this.#usageOf(node)))
    if (chosen !== undefined) this.#usageOf(chosen).add(requirements.task)
    return chosen !== undefined
  }

  #usageOf(node: Node): NodeUsage {
    const usage =
      this.#usages.get(node.id) ?? NodeUsage.of(node, this.#store.find('tasks', 'nodeId', node.id))
    this.#usages.set(node.id, usage)
    return usage
  }
}
