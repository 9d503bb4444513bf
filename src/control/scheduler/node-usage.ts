/**
 * Tracks each node's load for the scheduler. The load is computed once per pass from all tasks,
 * then updated with each assignment. A task holds its resources, host ports and address until it
 * has ended and should no longer run, because until then its node may start a successor without
 * asking the leader.
 */
import { FreeResources } from '../../store/specs/generic-resources.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { holdsResources } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan.ts'
import { isUnassigned, shouldRun } from '../task-state.ts'
import { hostCount, nextAddress } from '../allocator/subnets.ts'

/** One node and its load. */
export class NodeUsage {
  readonly node: Node
  /** Number of tasks that should be running. */
  tasks = 0
  nanoCpus = 0
  memoryBytes = 0
  readonly free: FreeResources
  /** Service ID → number of its tasks that should be running. */
  readonly services = new Map<string, number>()
  /** The host-mode ports in use on this node, as `<protocol>/<port>`. */
  readonly hostPorts = new Set<string>()
  /** Number of task addresses in the node's subnet, or undefined if it has no subnet. */
  readonly #capacity: number | undefined
  /** Service ID → number of its tasks that this plan stops but the node may still restart. */
  readonly #stopping = new Map<string, number>()
  readonly #heldAddresses = new Set<string>()
  readonly #recentAddresses = new Set<string>()

  constructor(node: Node) {
    this.node = node
    this.free = new FreeResources(node.description.resources.generic)
    this.#capacity = node.subnet === undefined ? undefined : hostCount(node.subnet)
  }

  /**
   * Adds a task to the node's load. `task` is the version in the plan and `stored` is the version
   * in the store. The node acts on `stored` until the plan is committed, so a task that this plan
   * stops frees its resources only in the next pass.
   */
  add(task: Task, stored: Task = task): void {
    const isHolding = holdsResources(task) || holdsResources(stored)
    if (task.address !== undefined) {
      if (isHolding) this.holdAddress(task.address)
      else this.#recentAddresses.add(task.address)
    }
    if (!isHolding) return
    this.free.take(task.genericResources ?? [])
    const reserved = task.spec.Resources?.Reservations
    this.nanoCpus += reserved?.NanoCPUs ?? 0
    this.memoryBytes += reserved?.MemoryBytes ?? 0
    for (const key of hostPortKeys(task)) this.hostPorts.add(key)
    this.#count(task, stored)
  }

  #count(task: Task, stored: Task): void {
    const { serviceId } = task
    if (shouldRun(task)) {
      this.tasks += 1
      this.services.set(serviceId, this.countOf(serviceId) + 1)
    } else if (shouldRun(stored)) {
      this.#stopping.set(serviceId, (this.#stopping.get(serviceId) ?? 0) + 1)
    }
  }

  /** Marks an address as unavailable to tasks. */
  holdAddress(address: string): void {
    this.#heldAddresses.add(address)
  }

  countOf(serviceId: string): number {
    return this.services.get(serviceId) ?? 0
  }

  /** Returns the number of tasks that count towards the service's limit of replicas per node. */
  replicaCount(serviceId: string): number {
    return this.countOf(serviceId) + (this.#stopping.get(serviceId) ?? 0)
  }

  /** Whether a task could get an address here, or needs none. */
  get hasFreeAddress(): boolean {
    return this.#capacity === undefined || this.#heldAddresses.size < this.#capacity
  }

  /** Returns an address for a new task, or undefined if the subnet is full or missing. */
  freeAddress(last: string | undefined): string | undefined {
    const { subnet } = this.node
    if (subnet === undefined) return undefined
    return nextAddress(subnet, { held: this.#heldAddresses, recent: this.#recentAddresses, last })
  }
}

/** Returns `<protocol>/<port>` for each host-mode port of the task. */
export function hostPortKeys(task: Pick<Task, 'ports'>): string[] {
  return task.ports
    .filter((port) => port.publishMode === 'host' && port.publishedPort !== 0)
    .map((port) => `${port.protocol}/${port.publishedPort}`)
}

/** Computes the load of one node, counting only the tasks for which `shouldCount` is true. */
export function measureNode(
  plan: Plan,
  node: Node,
  shouldCount: (task: Task) => boolean,
): NodeUsage {
  const usage = new NodeUsage(node)
  for (const task of plan.tasksOfNode(node.id)) {
    if (!isUnassigned(task) && shouldCount(task)) usage.add(task)
  }
  return usage
}

/** Computes the load of every node, including the plan's changes so far. */
export function measureNodes(plan: Plan): Map<string, NodeUsage> {
  const usages = new Map<string, NodeUsage>()
  for (const node of plan.list('nodes')) usages.set(node.id, new NodeUsage(node))
  for (const task of plan.list('tasks')) {
    if (!isUnassigned(task)) usages.get(task.nodeId)?.add(task, plan.store.get('tasks', task.id))
  }
  for (const { nodeId, address } of plan.list('attachments'))
    usages.get(nodeId)?.holdAddress(address)
  return usages
}
