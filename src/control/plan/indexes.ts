/**
 * The planners' indexes of the store. They are built once and then updated from each commit, so
 * that a pass never has to read all tasks or services. They depend on nothing but the store's
 * contents, and always equal indexes that are built from scratch.
 */
import { parseIpv4 } from '../../base/ipv4.ts'
import { setMember } from '../../base/set-member.ts'
import { jobDependencies } from '../../store/specs/job-dependencies.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'
import { wantsStandby } from '../../store/specs/standby.ts'
import { TABLES, tableNames, type TableName } from '../../store/tables.ts'
import type { Network } from '../../store/tables/networks.ts'
import { acceptsNewTasks } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { isGlobal } from '../model/service-mode.ts'
import { NodeUsage } from './node-usage.ts'
import { isPending, shouldRun } from '../model/task-state.ts'
import { Allocations } from './allocations.ts'
import { SlotIndex } from '../model/slot-index.ts'

export class Indexes {
  readonly slots = new SlotIndex()
  readonly allocations = new Allocations()
  /** Service ID → its tasks that are waiting for a node. */
  readonly pendingTasks = new Grouped<Task>()
  /** Network ID → the tasks on it that have not ended. */
  readonly networkTasks = new Grouped<Task>()
  /** The standbys that should run, by service ID and by the ID of their primary's node. */
  readonly standbys = new Grouped<Task>()
  readonly standbysByPartner = new Grouped<Task>()
  /** IDs of the services whose label asks for standbys. */
  readonly standbyServices = new Set<string>()
  /** IDs of the services and jobs that have a slot for each node. */
  readonly globalServices = new Set<string>()
  /** IDs of the services and jobs whose label asks for replicas at each site. */
  readonly siteServices = new Set<string>()
  /** IDs of the networks that have no address range. */
  readonly networksWithoutRange = new Set<string>()
  /** IDs of the networks that are deleted once their last task has stopped. */
  readonly removedNetworks = new Set<string>()
  /** IDs of the nodes that are ready and active. It saves reading a node for each task. */
  readonly activeNodes = new Set<string>()
  readonly #store: StoreView

  /** Given `tasks`, it indexes nothing else, which is enough to decide their slot. */
  constructor(store: StoreView, tasks?: readonly Task[]) {
    this.#store = store
    // The table's name determines the type of its objects.
    const creations = (table: TableName): Change[] =>
      store.list(table).map((after) => ({ table, id: after.id, after }) as Change)
    if (tasks === undefined) this.apply(tableNames(TABLES).flatMap(creations))
    else for (const task of tasks) this.#onTask(undefined, task)
  }

  /** Call with the changes of each commit, once the store has them. */
  apply(changes: readonly Change[]): void {
    const nodeIds = new Set<string>()
    for (const change of changes) this.#onChange(change, nodeIds)
    // This comes last because it reads the store, which already has all of the changes.
    for (const nodeId of nodeIds) this.#measure(nodeId)
  }

  isDown(nodeId: string): boolean {
    return (
      !this.activeNodes.has(nodeId) && this.#store.get('nodes', nodeId)?.status.state === 'down'
    )
  }

  /** Returns the IDs of the services whose wait at a site may end with a change of `service`. */
  siteDependents(service: Service | undefined): string[] {
    if (service === undefined) return []
    return [...this.siteServices].filter((id) =>
      // A service's own tasks also decide whether it waits (`state/site-dependencies.ts`).
      jobDependencies(this.#store.get('services', id)?.spec.Labels).some(
        ({ name }) => name === service.spec.Name || id === service.id,
      ),
    )
  }

  /** Adds to `nodeIds` the nodes whose load must be measured again. */
  #onChange({ table, id, before, after }: Change, nodeIds: Set<string>): void {
    switch (table) {
      case 'tasks':
        this.#onTask(before, after)
        return
      case 'services':
        this.#onService(id, before, after)
        return
      case 'networks':
        this.#onNetwork(id, after)
        return
      case 'nodes':
        setMember(this.activeNodes, id, acceptsNewTasks(after))
        nodeIds.add(id)
        return
      case 'attachments':
        for (const attachment of [before, after]) if (attachment) nodeIds.add(attachment.nodeId)
        return
      default:
      // The other tables are not indexed.
    }
  }

  #onTask(before: Task | undefined, after: Task | undefined): void {
    this.slots.update(before, after)
    this.allocations.updateTask(before, after)
    if ((before?.standby ?? after?.standby) !== undefined) this.#onStandby(before, after)
    if (before !== undefined && isPending(before))
      this.pendingTasks.remove(before.serviceId, before)
    if (after !== undefined && isPending(after)) this.pendingTasks.add(after.serviceId, after)
    if ((before?.networks ?? after?.networks) !== undefined) this.#onNetworkTask(before, after)
  }

  #onNetworkTask(before: Task | undefined, after: Task | undefined): void {
    if (before !== undefined)
      for (const { networkId } of before.networks ?? []) this.networkTasks.remove(networkId, before)
    if (after === undefined || isTerminal(after.status.state)) return
    for (const { networkId } of after.networks ?? []) this.networkTasks.add(networkId, after)
  }

  #onStandby(before: Task | undefined, after: Task | undefined): void {
    if (before?.standby !== undefined) {
      this.standbys.remove(before.serviceId, before)
      this.standbysByPartner.remove(before.standby.partnerNodeId, before)
    }
    if (after?.standby === undefined || !shouldRun(after)) return
    this.standbys.add(after.serviceId, after)
    this.standbysByPartner.add(after.standby.partnerNodeId, after)
  }

  #onService(id: string, before: Service | undefined, after: Service | undefined): void {
    this.allocations.updateService(before, after)
    setMember(this.standbyServices, id, wantsStandby(after?.spec.Labels))
    setMember(this.siteServices, id, after?.spec.Labels?.[PER_SITE_LABEL] !== undefined)
    setMember(this.globalServices, id, after !== undefined && isGlobal(after.spec))
  }

  #onNetwork(id: string, network: Network | undefined): void {
    setMember(this.networksWithoutRange, id, network !== undefined && network.subnet === undefined)
    setMember(this.removedNetworks, id, network?.isRemoved === true)
  }

  #measure(nodeId: string): void {
    const node = this.#store.get('nodes', nodeId)
    if (node === undefined) {
      this.allocations.removeNode(nodeId)
      return
    }
    const usage = NodeUsage.of(node, this.#store.find('tasks', 'nodeId', nodeId))
    for (const { address } of this.#store.find('attachments', 'nodeId', nodeId)) {
      const number = parseIpv4(address)
      if (number !== undefined) usage.holdAddress(number)
    }
    this.allocations.setUsage(usage)
  }
}

/** Objects by group and ID. A group exists only while it has members. */
class Grouped<T extends { readonly id: string }> {
  readonly #groups = new Map<string, Map<string, T>>()

  get size(): number {
    return this.#groups.size
  }

  groups(): Iterable<string> {
    return this.#groups.keys()
  }

  has(group: string): boolean {
    return this.#groups.has(group)
  }

  members(group: string): IteratorObject<T> {
    return this.#groups.get(group)?.values() ?? [].values()
  }

  add(group: string, member: T): void {
    const members = this.#groups.get(group)
    if (members === undefined) this.#groups.set(group, new Map([[member.id, member]]))
    else members.set(member.id, member)
  }

  remove(group: string, { id }: T): void {
    const members = this.#groups.get(group)
    members?.delete(id)
    if (members?.size === 0) this.#groups.delete(group)
  }
}
