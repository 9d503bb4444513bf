/**
 * Tracks what is in use: the load on each node, and the addresses on the swarm's networks. The
 * store's allocations are kept up to date from commits, and each plan adds its own on top.
 */
import { parseIpv4 } from '../../base/ipv4.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { holdsResources, type Task } from '../../store/tables/tasks.ts'
import { NodeUsage } from './node-usage.ts'
import { isUnassigned } from '../model/task-state.ts'
import { Counts } from './counts.ts'

export class Allocations {
  /**
   * The virtual addresses of services, and the addresses of tasks on networks that have their own.
   * All networks share one set, because a task that is stopping on a removed network may hold an
   * address in a newer network's range.
   */
  readonly networkAddresses: Counts<number>
  readonly #base: Allocations | undefined
  /** Node ID → its load, where that differs from `#base`. */
  readonly #usages = new Map<string, NodeUsage>()

  /** Starts with the allocations of `base`, which must not change while this object is in use. */
  constructor(base?: Allocations) {
    this.#base = base
    this.networkAddresses = new Counts(base?.networkAddresses)
  }

  get nodeCount(): number {
    return this.#base?.nodeCount ?? this.#usages.size
  }

  usageOf(nodeId: string): NodeUsage | undefined {
    return this.#usages.get(nodeId) ?? this.#base?.usageOf(nodeId)
  }

  /** Returns the load of every node, in no particular order. */
  usages(): NodeUsage[] {
    const base = this.#base?.usages()
    if (base === undefined) return [...this.#usages.values()]
    if (this.#usages.size === 0) return base
    return base.map((usage) => this.#usages.get(usage.node.id) ?? usage)
  }

  /** Returns the nodes that differ from the base, or all nodes if there is no base. */
  nodeIds(): Iterable<string> {
    return this.#usages.keys()
  }

  setUsage(usage: NodeUsage): void {
    this.#usages.set(usage.node.id, usage)
  }

  /** Replaces a node's record and keeps its load. */
  updateNode(node: Node): void {
    this.setUsage(new NodeUsage(node, this.usageOf(node.id)))
  }

  removeNode(nodeId: string): void {
    this.#usages.delete(nodeId)
  }

  /** Replaces one version of a task with the next. See {@link NodeUsage.add} for `stored`. */
  updateTask(before: Task | undefined, after: Task | undefined, stored?: Task): void {
    if (before !== undefined) {
      if (!isUnassigned(before)) this.#writableUsage(before.nodeId)?.remove(before, stored)
      if (before.networks !== undefined) this.#countTaskAddresses(before, stored, -1)
    }
    if (after !== undefined) {
      if (!isUnassigned(after)) this.#writableUsage(after.nodeId)?.add(after, stored)
      if (after.networks !== undefined) this.#countTaskAddresses(after, stored, 1)
    }
  }

  /** Counts an unassigned task towards the load of the node that it names. */
  reserve(task: Task): void {
    this.#writableUsage(task.nodeId)?.add(task)
  }

  updateService(before: Service | undefined, after: Service | undefined): void {
    this.#countAddresses(before?.endpoint?.virtualAddresses ?? [], -1)
    this.#countAddresses(after?.endpoint?.virtualAddresses ?? [], 1)
    this.#countAddresses(before?.endpoint?.networks ?? [], -1)
    this.#countAddresses(after?.endpoint?.networks ?? [], 1)
  }

  #writableUsage(nodeId: string): NodeUsage | undefined {
    const own = this.#usages.get(nodeId)
    const shared = own === undefined ? this.#base?.usageOf(nodeId) : undefined
    if (shared === undefined) return own
    const usage = new NodeUsage(shared.node, shared)
    this.#usages.set(nodeId, usage)
    return usage
  }

  #countTaskAddresses(task: Task, stored: Task | undefined, amount: number): void {
    const isHolding = holdsResources(task) || holdsResources(stored ?? task)
    if (isHolding) this.#countAddresses(task.networks ?? [], amount)
  }

  #countAddresses(holders: readonly { readonly address?: string }[], amount: number): void {
    for (const { address } of holders) {
      const number = address === undefined ? undefined : parseIpv4(address)
      if (number !== undefined) this.networkAddresses.add(number, amount)
    }
  }
}
