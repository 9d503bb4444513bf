/**
 * The planner follows a store, tracks what each commit affects, and plans one pass at a time. It is
 * synchronous and starts no timers, so it can run against the real store (`control-loop.ts`) or
 * against a copy with a virtual clock.
 */
import { isDeepStrictEqual } from 'node:util'
import { wallTimeText, type Clock } from '../base/clock.ts'
import type { Random } from '../base/random.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { Action } from '../store/transactions/transaction.ts'
import type { Change, Commit, StoreView } from '../store/view.ts'
import { isAllocated } from './allocator/endpoints.ts'
import { NodePlanner, type Reachability } from './node-planner.ts'
import { Observations } from './observations.ts'
import { planPass } from './pass.ts'
import { Plan, type LeaseDeadlines, type TaskDecryptor } from './plan.ts'

/** Dependencies of the planner. */
export interface PlannerComponents {
  readonly store: StoreView
  readonly clock: Pick<Clock, 'monotonicMs' | 'wallMs'>
  readonly random: Random
  readonly reachability: Reachability
  /** Decrypts sealed task specs. Undefined if nothing is sealed. */
  readonly sealedSpecs?: TaskDecryptor
  /** If omitted, as in a dry run, the planner does not wait for leases to run out. */
  readonly leases?: LeaseDeadlines
}

export interface PlannerOptions {
  /** ID of the leader. */
  readonly nodeId: string
}

/** The result of one planning pass. */
export interface Pass {
  /** One transaction, which must be applied or rejected before the next pass. May be empty. */
  readonly actions: readonly Action[]
  /** Service, node or network ID → the reason why it, or one of its objects, cannot be stored. */
  readonly unstorable: ReadonlyMap<string, string>
  /** Call if the transaction was not applied, so that its work is planned again. */
  readonly reject: () => void
}

/** Follows the store from construction until `close` is called. */
export class Planner {
  readonly observations: Observations
  readonly #components: PlannerComponents
  readonly #nodes: NodePlanner
  readonly #unsubscribe: () => void
  readonly #dirtyServices = new Set<string>()
  readonly #dirtyNodes = new Set<string>()
  /** Service ID → time at which to plan the service again. */
  readonly #wakeTimes = new Map<string, number>()
  #dirty = true

  constructor(components: PlannerComponents, options: PlannerOptions) {
    this.#components = components
    this.observations = new Observations(components.clock.monotonicMs())
    this.#nodes = new NodePlanner(components.reachability, { selfId: options.nodeId })
    this.#unsubscribe = components.store.onCommit((commit) => this.#onCommit(commit))
    this.#markAll()
  }

  /** Whether another pass is needed right away. */
  get hasWork(): boolean {
    return this.#dirty
  }

  /** The monotonic time at which a pass is needed even if nothing changes, or infinity. */
  get nextWakeMs(): number {
    return Math.min(...this.#wakeTimes.values())
  }

  /** How long the next check of the nodes' liveness can be delayed. */
  get nodeCheckIntervalMs(): number {
    return this.#nodes.checkIntervalMs
  }

  plan(): Pass {
    const { store, clock, random, sealedSpecs, leases } = this.#components
    const context = { nowMs: clock.monotonicMs(), at: wallTimeText(clock.wallMs()), random, leases }
    this.#markExpiredTimers(context.nowMs)
    const services = new Set(this.#dirtyServices)
    const nodes = new Set(this.#dirtyNodes)
    this.#dirtyServices.clear()
    this.#dirtyNodes.clear()
    this.#dirty = false
    const plan = new Plan(store, context, sealedSpecs)
    planPass(plan, { services, nodes }, { nodes: this.#nodes, observations: this.observations })
    for (const [serviceId, atMs] of plan.wakeTimes) this.#wakeTimes.set(serviceId, atMs)
    const reject = (): void => {
      for (const id of services) this.#dirtyServices.add(id)
      for (const id of nodes) this.#dirtyNodes.add(id)
      this.#dirty = true
    }
    if (plan.truncated) reject()
    return { actions: plan.actions(), unstorable: plan.unstorable, reject }
  }

  close(): void {
    this.#unsubscribe()
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'restored') this.#markAll()
    else for (const change of commit.changes) this.#onChange(change)
  }

  #onChange(change: Change): void {
    const nowMs = this.#components.clock.monotonicMs()
    if (change.after === undefined) this.#wakeTimes.delete(change.id)
    switch (change.table) {
      case 'tasks':
        this.observations.onTask(change.before, change.after, nowMs)
        this.#markService((change.after ?? change.before)?.serviceId)
        if (change.after === undefined) this.#onTaskRemoved(change.before)
        return
      case 'services':
        this.#markService(change.id)
        if (!isDeepStrictEqual(change.before?.endpoint, change.after?.endpoint))
          this.#markUnallocatedServices()
        return
      case 'nodes':
        this.#dirtyNodes.add(change.id)
        this.observations.nodeStability.onNode(change.before, change.after, nowMs)
        if (change.after === undefined) this.observations.forgetNode(change.id)
        this.#markAllServices()
        // This includes services that have been removed but still have tasks on the node.
        this.#markOwningServices(this.#components.store.find('tasks', 'nodeId', change.id))
        return
      case 'cluster':
      case 'networks':
        this.#markAllServices()
        return
      case 'attachments':
        // A task may be waiting for the attachment's address.
        this.#markAllServices()
        return
      default:
      // No planner reads the other tables.
    }
  }

  /** Delays reuse of the task's address, unless its node has been removed too. */
  #onTaskRemoved(task: Task | undefined): void {
    if (task === undefined || this.#components.store.get('nodes', task.nodeId) === undefined) return
    this.observations.delayAddressReuse(task)
  }

  #markService(serviceId: string | undefined): void {
    if (serviceId === undefined) return
    this.#dirtyServices.add(serviceId)
    this.#dirty = true
  }

  #markOwningServices(objects: readonly { readonly serviceId: string }[]): void {
    for (const { serviceId } of objects) if (serviceId !== '') this.#dirtyServices.add(serviceId)
  }

  /**
   * Marks services that are waiting for ports or addresses, which another service may have
   * released.
   */
  #markUnallocatedServices(): void {
    for (const service of this.#components.store.list('services')) {
      if (!isAllocated(service)) this.#markService(service.id)
    }
  }

  #markAllServices(): void {
    this.#dirty = true
    for (const service of this.#components.store.list('services')) {
      this.#dirtyServices.add(service.id)
    }
  }

  /** Marks everything dirty, including removed services that tasks or volumes still refer to. */
  #markAll(): void {
    const { store } = this.#components
    this.observations.syncWithStore(store)
    this.#markAllServices()
    this.#markOwningServices(store.list('tasks'))
    this.#markOwningServices(store.list('slotVolumes'))
    for (const node of store.list('nodes')) this.#dirtyNodes.add(node.id)
  }

  #markExpiredTimers(nowMs: number): void {
    for (const [serviceId, atMs] of this.#wakeTimes) {
      if (atMs > nowMs) continue
      this.#wakeTimes.delete(serviceId)
      this.#dirtyServices.add(serviceId)
    }
  }
}
