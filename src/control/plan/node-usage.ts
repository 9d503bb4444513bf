/**
 * The load on one node. A task holds its resources, host ports and address until it has ended and
 * should no longer run, because until then its node may start a successor without asking the
 * leader.
 */
import { parseIpv4, parseIpv4Range, type Ipv4Range } from '../../base/ipv4.ts'
import { FreeResources, type GenericResource } from '../../store/specs/generic-resources.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { holdsResources, type Task } from '../../store/tables/tasks.ts'
import { hostCount, nextAddress } from '../model/subnets.ts'
import { Counts } from './counts.ts'
import { shouldRun, isUnassigned } from '../model/task-state.ts'

/** It has no owner, so it is never written to. */
const NO_COUNTS = new Counts<never>()

/** The counts are shared with the base until they change, because a plan copies many of these. */
export class NodeUsage {
  readonly node: Node
  /** Number of tasks that should be running. */
  tasks = 0
  nanoCpus = 0
  memoryBytes = 0
  /** Service ID → number of its tasks that should be running. */
  services: Counts<string> = NO_COUNTS
  /** The host-mode ports in use on this node, as `<protocol>/<port>`. */
  hostPorts: Counts<string> = NO_COUNTS
  /** Addresses of tasks that are running or may be restarted, and of attached containers. */
  heldAddresses: Counts<number> = NO_COUNTS
  /** Addresses of finished tasks that are still in the store. */
  recentAddresses: Counts<number> = NO_COUNTS
  /** Service ID → number of its tasks that this plan stops but the node may still restart. */
  #stopping: Counts<string> = NO_COUNTS
  /** The generic resources of each task that holds any. */
  #grants: Counts<readonly GenericResource[]> = NO_COUNTS
  readonly #subnet: Ipv4Range | undefined

  /** Starts with the load of `base`, which must not change while this object is in use. */
  constructor(node: Node, base?: NodeUsage) {
    this.node = node
    this.#subnet = base?.node === node ? base.#subnet : parseIpv4Range(node.subnet ?? '')
    if (base === undefined) return
    this.tasks = base.tasks
    this.nanoCpus = base.nanoCpus
    this.memoryBytes = base.memoryBytes
    this.services = base.services
    this.hostPorts = base.hostPorts
    this.heldAddresses = base.heldAddresses
    this.recentAddresses = base.recentAddresses
    this.#stopping = base.#stopping
    this.#grants = base.#grants
  }

  /** Measures the load of those tasks that have been assigned. */
  static of(node: Node, tasks: readonly Task[]): NodeUsage {
    const usage = new NodeUsage(node)
    for (const task of tasks) if (!isUnassigned(task)) usage.add(task)
    return usage
  }

  /**
   * Adds a task to the node's load. `task` is the version in the plan and `stored` is the version
   * in the store. The node acts on `stored` until the plan is committed, so a task that this plan
   * stops frees its resources only in the next pass.
   */
  add(task: Task, stored: Task = task): void {
    this.#count(task, stored, 1)
  }

  /** Undoes {@link add}. */
  remove(task: Task, stored: Task = task): void {
    this.#count(task, stored, -1)
  }

  #count(task: Task, stored: Task, amount: number): void {
    const address = parseIpv4(task.address ?? '')
    const isWanted = shouldRun(task)
    if (!isWanted && !holdsResources(task) && !holdsResources(stored)) {
      if (address !== undefined)
        this.recentAddresses = this.#added(this.recentAddresses, address, amount)
      return
    }
    if (address !== undefined) this.heldAddresses = this.#added(this.heldAddresses, address, amount)
    this.#countReservations(task, amount)
    if (sharesResources(task)) return
    if (isWanted) {
      this.tasks += amount
      this.services = this.#added(this.services, task.serviceId, amount)
    } else if (shouldRun(stored))
      this.#stopping = this.#added(this.#stopping, task.serviceId, amount)
  }

  #countReservations(task: Task, amount: number): void {
    const { nanoCpus, memoryBytes, genericResources } = reservationOf(task)
    this.nanoCpus += amount * nanoCpus
    this.memoryBytes += amount * memoryBytes
    if (genericResources !== undefined)
      this.#grants = this.#added(this.#grants, genericResources, amount)
    if (task.ports.length === 0) return
    for (const key of hostPortKeys(task)) this.hostPorts = this.#added(this.hostPorts, key, amount)
  }

  #added<K>(counts: Counts<K>, key: K, amount: number): Counts<K> {
    const own = counts.ownedBy(this)
    own.add(key, amount)
    return own
  }

  /** Marks an address as unavailable to tasks. */
  holdAddress(address: number): void {
    this.heldAddresses = this.#added(this.heldAddresses, address, 1)
  }

  /** The generic resources that no task holds. */
  get free(): FreeResources {
    const free = new FreeResources(this.node.description.resources.generic)
    for (const [resources, tasks] of this.#grants.entries()) {
      for (let taken = 0; taken < tasks; taken += 1) free.take(resources)
    }
    return free
  }

  countOf(serviceId: string): number {
    return this.services.get(serviceId)
  }

  /** Returns the number of tasks that count towards the service's limit of replicas per node. */
  replicaCount(serviceId: string): number {
    return this.countOf(serviceId) + this.#stopping.get(serviceId)
  }

  /** Whether a task could get an address here, or needs none. */
  get hasFreeAddress(): boolean {
    return this.#subnet === undefined || this.heldAddresses.size < hostCount(this.#subnet)
  }

  /** Returns an address for a new task, or undefined if the subnet is full or missing. */
  freeAddress(last: number | undefined): number | undefined {
    return this.#subnet && nextAddress(this.#subnet, this, last)
  }
}

interface Reservation {
  readonly nanoCpus: number
  readonly memoryBytes: number
  readonly genericResources: readonly GenericResource[] | undefined
}

/** Returns what the task adds to the reservations on its node. */
export function reservationOf(task: Task): Reservation {
  const { spec, handover, genericResources } = task
  if (handover?.extra !== undefined && sharesResources(task)) return handover.extra
  const reserved = spec.Resources?.Reservations
  return {
    nanoCpus: reserved?.NanoCPUs ?? 0,
    memoryBytes: reserved?.MemoryBytes ?? 0,
    genericResources,
  }
}

/** Whether the task and its predecessor share a node, and count as one until the handover. */
export function sharesResources({ handover, desiredState }: Task): boolean {
  return handover?.extra !== undefined && desiredState === 'ready'
}

/** Returns `<protocol>/<port>` for each host-mode port of the task. */
export function hostPortKeys(task: Pick<Task, 'ports'>): string[] {
  return task.ports
    .filter((port) => port.publishMode === 'host' && port.publishedPort !== 0)
    .map((port) => `${port.protocol}/${port.publishedPort}`)
}
