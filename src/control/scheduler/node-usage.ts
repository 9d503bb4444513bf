/**
 * What each node carries, for the scheduler: counted once a pass from all tasks, then kept up with
 * each assignment. A task holds its resources, host ports and address until it has ended and is no
 * longer wanted: before that its node may start a successor in its place, without asking.
 */
import { FreeResources } from '../../store/specs/generic-resources.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { holdsResources } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isUnassigned, type Plan } from '../plan.ts'
import { isWanted } from '../orchestrator/slots.ts'
import { hostCount, nextAddress } from '../allocator/subnets.ts'

/** One node and its load. */
export class NodeUsage {
  readonly node: Node
  /** Tasks that run or are to run. */
  tasks = 0
  nanoCpus = 0
  memoryBytes = 0
  readonly free: FreeResources
  /** Service id → its tasks that run or are to run. */
  readonly services = new Map<string, number>()
  /** `<protocol>/<port>` published on this host. */
  readonly hostPorts = new Set<string>()
  /** Addresses that the node's subnet has for tasks; undefined without a subnet. */
  readonly #capacity: number | undefined
  /** Service id → its tasks that the plan ends, and that the node may yet restart. */
  readonly #leaving = new Map<string, number>()
  readonly #held = new Set<string>()
  readonly #recent = new Set<string>()

  constructor(node: Node) {
    this.node = node
    this.free = new FreeResources(node.description.resources.generic)
    this.#capacity = node.subnet === undefined ? undefined : hostCount(node.subnet)
  }

  /**
   * Counts a task of the plan. Until the plan is committed its node goes by `stored`, so the place
   * of a task that the plan ends is free in the next pass.
   */
  add(task: Task, stored: Task = task): void {
    const isHolding = holdsResources(task) || holdsResources(stored)
    if (task.address !== undefined) {
      if (isHolding) this.hold(task.address)
      else this.#recent.add(task.address)
    }
    if (!isHolding) return
    this.free.take(task.genericResources ?? [])
    const reserved = task.spec.Resources?.Reservations
    this.nanoCpus += reserved?.NanoCPUs ?? 0
    this.memoryBytes += reserved?.MemoryBytes ?? 0
    for (const key of hostPortsOf(task)) this.hostPorts.add(key)
    this.#count(task, stored)
  }

  #count(task: Task, stored: Task): void {
    const { serviceId } = task
    if (isWanted(task)) {
      this.tasks += 1
      this.services.set(serviceId, this.countOf(serviceId) + 1)
    } else if (isWanted(stored)) {
      this.#leaving.set(serviceId, (this.#leaving.get(serviceId) ?? 0) + 1)
    }
  }

  /** No task may get this address. */
  hold(address: string): void {
    this.#held.add(address)
  }

  countOf(serviceId: string): number {
    return this.services.get(serviceId) ?? 0
  }

  /** What counts against the service's limit of replicas a node. */
  placesOf(serviceId: string): number {
    return this.countOf(serviceId) + (this.#leaving.get(serviceId) ?? 0)
  }

  /** Whether a task could get an address here, or needs none. */
  get hasRoom(): boolean {
    return this.#capacity === undefined || this.#held.size < this.#capacity
  }

  /** An address for a new task; undefined when the subnet is full (or there is none). */
  freeAddress(last: string | undefined): string | undefined {
    const { subnet } = this.node
    if (subnet === undefined) return undefined
    return nextAddress(subnet, { held: this.#held, recent: this.#recent, last })
  }
}

/** `<protocol>/<port>` of each port that the task publishes on its host. */
export function hostPortsOf(task: Pick<Task, 'ports'>): string[] {
  return task.ports
    .filter((port) => port.publishMode === 'host' && port.publishedPort !== 0)
    .map((port) => `${port.protocol}/${port.publishedPort}`)
}

/** The load of one node if it had only the tasks for which `counts` is true. */
export function usageOf(plan: Plan, node: Node, counts: (task: Task) => boolean): NodeUsage {
  const usage = new NodeUsage(node)
  for (const task of plan.tasksOfNode(node.id)) {
    if (!isUnassigned(task) && counts(task)) usage.add(task)
  }
  return usage
}

/** The load of every node, as the plan has it so far. */
export function measureNodes(plan: Plan): Map<string, NodeUsage> {
  const usages = new Map<string, NodeUsage>()
  for (const node of plan.list('nodes')) usages.set(node.id, new NodeUsage(node))
  for (const task of plan.list('tasks')) {
    if (!isUnassigned(task)) usages.get(task.nodeId)?.add(task, plan.store.get('tasks', task.id))
  }
  for (const { nodeId, address } of plan.list('attachments')) usages.get(nodeId)?.hold(address)
  return usages
}
