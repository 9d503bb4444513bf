/**
 * The planner follows a store, tracks what each commit affects, and plans one pass at a time. A
 * pass handles, in order: nodes, takeovers, networks, constraints, reported volumes, volume moves,
 * the changed slots of each service, pending tasks, and standbys. It does a bounded amount of work,
 * so that it never blocks the event loop for long, and leaves the rest to the next pass.
 *
 * The planner is synchronous and starts no timers, so it can run against the real store
 * (`control-plane.ts`) or against a copy with a virtual clock.
 */
import { isDeepStrictEqual } from 'node:util'
import { wallTimeText, type Clock } from '../../base/clock.ts'
import type { Random } from '../../base/random.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import { TEMPLATED_VOLUME, type Service } from '../../store/tables/services.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoredVolume } from '../../store/tables/volumes.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { Change, Commit, StoreView } from '../../store/view.ts'
import { allocateNetworks } from '../allocator/networks.ts'
import { isPaused } from '../model/update-settings.ts'
import { Indexes } from '../plan/indexes.ts'
import { slotKeyOf, type SlotKey } from '../model/slot-index.ts'
import { NodePlanner, type Reachability } from './node-planner.ts'
import { Observations } from '../plan/observations.ts'
import { ServiceSummary } from '../plan/service-work.ts'
import { reapNetworks } from '../services/task-reaper.ts'
import { PASS_LIMITS, type PassLimits } from '../plan/pass-limits.ts'
import { Plan, type LeaseDeadlines, type TaskDecryptor } from '../plan/plan.ts'
import { enforceConstraints } from './constraint-enforcer.ts'
import { Scheduler } from '../scheduler/scheduler.ts'
import { planRemovedService, planService, type ServiceResult } from '../services/service-planner.ts'
import { tasksMounting } from '../model/shared-volumes.ts'
import { slotsOfSites } from '../model/site-slots.ts'
import { StandbyPlanner } from './standby-planner.ts'
import { isPlaced, isReleased } from '../model/task-state.ts'
import { recordOfChangedPair } from '../volumes/pair-volumes.ts'
import { MovePlanner, mayAffectVolumes } from './move-planner.ts'
import { hasOneSlot, plainVolumeNames } from '../volumes/partners.ts'
import { ReportPlanner } from './report-planner.ts'
import { Worklist } from '../plan/worklist.ts'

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
  readonly limits?: PassLimits
}

/** The result of one planning pass. */
export interface Pass {
  /** One transaction, which must be applied or rejected before the next pass. May be empty. */
  readonly actions: readonly Action[]
  /** Service, node or network ID → the reason why it, or one of its objects, cannot be stored. */
  readonly unstorable: ReadonlyMap<string, string>
  /** The names of the rules that have decided a slot (`slot/rules.ts`). */
  readonly rules: ReadonlySet<string>
  /** Call if the transaction was not applied, so that its work is planned again. */
  readonly reject: () => void
}

/** The work that one pass has taken from the worklist. */
interface Taken {
  readonly nodeIds: readonly string[]
  /** Service ID → slot keys. */
  readonly slots: Map<string, ReadonlySet<SlotKey>>
}

/** Follows the store from construction until `close` is called. */
export class Planner {
  readonly observations: Observations
  readonly #components: PlannerComponents
  readonly #limits: PassLimits
  readonly #nodes: NodePlanner
  readonly #moves: MovePlanner
  readonly #reports: ReportPlanner
  readonly #scheduler: Scheduler
  readonly #standbys: StandbyPlanner
  readonly #unsubscribe: () => void
  readonly #worklist = new Worklist()
  readonly #summaries = new Map<string, ServiceSummary>()
  /** Services to plan again after the next change of any node. */
  readonly #nodeWatchers = new Set<string>()
  /** Services to plan again after the next change of any node's load. */
  readonly #loadWatchers = new Set<string>()
  /** Services that are waiting for a port, an address or a network. */
  readonly #unallocated = new Set<string>()
  #indexes: Indexes
  /** Whether a change calls for a pass even though it marked nothing. */
  #isDirty = true

  constructor(components: PlannerComponents, options: PlannerOptions) {
    this.#components = components
    this.#limits = options.limits ?? PASS_LIMITS
    this.observations = new Observations(components.clock.monotonicMs())
    this.#nodes = new NodePlanner(components.reachability, options.nodeId)
    this.#moves = new MovePlanner(components.store)
    this.#reports = new ReportPlanner(components.store)
    this.#scheduler = new Scheduler(this.#limits)
    this.#standbys = new StandbyPlanner(this.#worklist, this.#limits)
    this.#unsubscribe = components.store.onCommit((commit) => this.#onCommit(commit))
    this.#indexes = new Indexes(components.store)
    this.#markEverything()
  }

  get indexes(): Indexes {
    return this.#indexes
  }

  /** The nodes that have slots whose volumes may be moving. */
  get movingNodeIds(): ReadonlySet<string> {
    return this.#moves.activeNodeIds
  }

  /** Whether another pass is needed right away. */
  get hasWork(): boolean {
    const { queue } = this.#scheduler
    const parts = [this.#worklist, queue, this.#nodes, this.#reports, this.#moves, this.#standbys]
    return this.#isDirty || parts.some((part) => part.hasWork)
  }

  /** The monotonic time at which a pass is needed even if nothing changes, or infinity. */
  get nextWakeMs(): number {
    return Math.min(this.#worklist.nextWakeMs, this.#scheduler.queue.nextWakeMs)
  }

  /** How long the next check of the nodes' liveness can be delayed. */
  get nodeCheckIntervalMs(): number {
    return this.#nodes.checkIntervalMs
  }

  /** Returns a plan without changes. It is valid until the next commit. */
  emptyPlan(): Plan {
    const { store, clock, random, sealedSpecs, leases } = this.#components
    const context = { nowMs: clock.monotonicMs(), at: wallTimeText(clock.wallMs()), random, leases }
    const hasContact = (id: string): boolean => this.#nodes.hasContact(id, context.nowMs)
    return new Plan(
      store,
      { ...context, hasContact, actionsMax: this.#limits.actions, observations: this.observations },
      sealedSpecs,
      this.#indexes,
    )
  }

  plan(): Pass {
    const plan = this.emptyPlan()
    const worklist = this.#worklist
    worklist.markExpiredTimers(plan.context.nowMs)
    const nodeIds = worklist.nodes.values().take(this.#limits.nodes).toArray().toSorted()
    const taken = { nodeIds, slots: new Map() }
    this.#nodes.plan(plan, nodeIds)
    if (!this.#standbys.follow(plan)) return this.#planRest(plan, taken)
    return toPass(plan, () => this.#restore(plan, taken))
  }

  #planRest(plan: Plan, taken: Taken): Pass {
    const worklist = this.#worklist
    this.#planNodes(plan, taken.nodeIds)
    const volumeNames = this.#reports.plan(plan)
    // Moves are planned from the stored records.
    const sourceIds = plan.hasChanged('slotVolumes') ? [] : this.#moves.plan(plan)
    const blocked = this.#planServices(plan, taken)
    const isBetweenRounds = this.#scheduler.round.size === 0
    const scheduledIds = this.#scheduler.plan(plan, {
      blocked,
      isUnplanned: (id) => worklist.isMarked(id),
    })
    this.#standbys.maintain(plan)
    // Ranking another service evicts the cached ranking anyway, so rotating costs nothing.
    const hasOthers = this.#scheduler.round.values().some((id) => !worklist.isBacklog(id))
    if (isBetweenRounds && hasOthers) worklist.rotateBacklog()
    for (const timer of plan.timers) worklist.addTimer(timer)
    for (const serviceId of plan.watchers.nodes) this.#nodeWatchers.add(serviceId)
    for (const serviceId of plan.watchers.load) this.#loadWatchers.add(serviceId)
    // The scheduler may have had no capacity to record why these services are blocked.
    if (plan.truncated) for (const serviceId of blocked.keys()) worklist.mark(serviceId)
    this.#isDirty = plan.truncated
    return toPass(plan, () => {
      this.#restore(plan, taken)
      this.#reports.mark(volumeNames)
      this.#moves.mark(sourceIds)
      this.#scheduler.onRejected(scheduledIds)
    })
  }

  close(): void {
    this.#unsubscribe()
  }

  #planNodes(plan: Plan, nodeIds: readonly string[]): void {
    const { nodes } = this.#worklist
    allocateNetworks(plan)
    reapNetworks(plan)
    for (const nodeId of nodeIds) {
      const node = plan.get('nodes', nodeId)
      if (!node || enforceConstraints(plan, node)) nodes.delete(nodeId)
    }
  }

  /** Returns, for each service whose endpoint cannot be allocated, the reason. */
  #planServices(plan: Plan, taken: Taken): Map<string, string> {
    const worklist = this.#worklist
    const blocked = new Map<string, string>()
    const serviceIds = worklist.services((id) => plan.get('services', id)?.meta.createdVersion ?? 0)
    let slotsLeft = this.#limits.slots
    for (const serviceId of serviceIds.slice(0, this.#limits.services)) {
      if (plan.truncated || slotsLeft <= 0) break
      // A large service would fill the plan again, and the deferred tasks would never fit.
      if (this.#scheduler.round.size > 0 && worklist.isBacklog(serviceId)) break
      // The constraint enforcer may already have changed some slots.
      const slotKeys = worklist.take(serviceId, slotsLeft)
      slotsLeft -= slotKeys.size
      for (const key of plan.slots.keys(serviceId)) slotKeys.add(key)
      taken.slots.set(serviceId, slotKeys)
      const result = this.#planService(plan, serviceId, slotKeys)
      if (result.remaining !== undefined || worklist.isMarked(serviceId)) {
        worklist.markBacklog(serviceId, result.remaining === 'slots' ? slotKeys : [])
      }
      if (result.blocked === undefined) continue
      blocked.set(serviceId, result.blocked)
      this.#unallocated.add(serviceId)
    }
    return blocked
  }

  #planService(plan: Plan, serviceId: string, slotKeys: ReadonlySet<SlotKey>): ServiceResult {
    const isLastBatch = !this.#worklist.isMarked(serviceId)
    const service = plan.get('services', serviceId)
    if (service === undefined) return planRemovedService(plan, { serviceId, slotKeys }, isLastBatch)
    const summary = this.#summaries.get(serviceId) ?? new ServiceSummary()
    this.#summaries.set(serviceId, summary)
    const { observations } = this
    return planService({ plan, service, observations, slotKeys, summary }, isLastBatch)
  }

  /** Marks everything that a rejected plan has handled or assumed. */
  #restore(plan: Plan, taken: Taken): void {
    const worklist = this.#worklist
    for (const nodeId of [...taken.nodeIds, ...plan.changedIds('nodes')]) this.#markNode(nodeId)
    for (const [serviceId, slotKeys] of taken.slots) worklist.mark(serviceId, slotKeys)
    for (const id of plan.changedIds('slotVolumes'))
      this.#onVolumes(plan.store.get('slotVolumes', id), undefined)
    for (const id of plan.slots.serviceIds()) worklist.mark(id, plan.slots.keys(id))
    for (const serviceId of plan.changedIds('services')) this.#markService(serviceId)
    this.#nodes.requestSweep()
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'restored') {
      this.#indexes = new Indexes(this.#components.store)
      this.#markEverything()
      return
    }
    this.#indexes.apply(commit.changes)
    const volumeChanges = commit.changes.filter(mayAffectVolumes)
    for (const planner of [this.#reports, this.#moves]) planner.onChanges(volumeChanges)
    const nowMs = this.#components.clock.monotonicMs()
    for (const change of commit.changes) {
      this.#onChange(change, nowMs)
      this.#standbys.onChange(change, this.#indexes)
    }
  }

  #onChange({ table, id, before, after }: Change, nowMs: number): void {
    switch (table) {
      case 'tasks':
        this.#onTask(before, after, nowMs)
        this.#recheckIfDown(after?.nodeId)
        this.#onPairChange(before, after)
        return
      case 'services':
        this.#onService(id, before, after)
        return
      case 'nodes':
        this.observations.onNode(before, after, nowMs)
        if (after === undefined) this.#forgetNode(id, nowMs)
        this.#markNode(id)
        if (siteOf(before) !== siteOf(after)) this.#markSite(siteOf(before))
        return
      case 'cluster':
      case 'policies':
        this.#markAllServices()
        this.#nodes.requestSweep()
        this.#scheduler.onSwarmChange()
        return
      case 'networks':
        this.#isDirty = true
        this.#markUnallocated()
        this.#scheduler.onSwarmChange()
        return
      case 'slotVolumes':
        this.#onVolumes(before, after)
        return
      case 'volumes':
        this.#onReport(before, after)
        return
      case 'attachments':
        for (const each of [before, after]) if (each) this.#scheduler.onAttachment(each.nodeId)
        return
      default:
      // No planner follows the other tables.
    }
  }

  #onService(id: string, before: Service | undefined, after: Service | undefined): void {
    if (isPaused(before?.updateStatus?.state))
      this.observations.excuseFailures(this.#components.store.find('tasks', 'serviceId', id))
    this.observations.onService(id, after, this.#components.clock.monotonicMs())
    this.#markService(id)
    for (const each of this.#indexes.siteDependents(after ?? before)) this.#markSiteSlots(each)
    for (const each of [before, after]) this.#markMounting(each ? plainVolumeNames(each.spec) : [])
    if (!isDeepStrictEqual(before?.endpoint, after?.endpoint)) this.#markUnallocated()
  }

  /** A task may be waiting for its volume to be reported, or for another site's to be removed. */
  #onReport(before: StoredVolume | undefined, after: StoredVolume | undefined): void {
    const volume = after ?? before
    const isSame =
      before?.state === after?.state && before?.version.volumeId === after?.version.volumeId
    if (volume === undefined || (isSame && before?.isLagging !== true)) return
    const { store } = this.#components
    this.#markMounting([volume.name], siteOf(store.get('nodes', volume.nodeId)))
    for (const { id } of store.find('services', 'volume', volume.name))
      this.#scheduler.queue.wake(id)
    // A task may have an earlier spec, whose volumes the index of the services lacks.
    for (const task of tasksMounting(store, volume.nodeId, [volume.name]))
      this.#worklist.markSlot(task.serviceId, slotKeyOf(task))
  }

  #onTask(before: Task | undefined, after: Task | undefined, nowMs: number): void {
    this.observations.onTask(before, after, nowMs)
    this.#scheduler.onTask(before, after, nowMs)
    if (before !== undefined) this.#worklist.markSlot(before.serviceId, slotKeyOf(before))
    if (after !== undefined) this.#worklist.markSlot(after.serviceId, slotKeyOf(after))
    const { site, serviceId = '' } = after ?? before ?? {}
    const service = site ? this.#components.store.get('services', serviceId) : undefined
    if (service)
      for (const id of this.#indexes.siteDependents(service)) this.#markSiteSlots(id, site)
    if (this.#loadWatchers.size > 0 && (isPlaced(before, after) || isReleased(before, after)))
      this.#notify(this.#loadWatchers)
    if (after !== undefined || before === undefined) return
    // The task may still be running, unless its node has been removed too.
    const hasNode = this.#components.store.get('nodes', before.nodeId) !== undefined
    if (hasNode) this.observations.delayAddressReuse(before)
  }

  /** A pair binds the other users of its volumes, and can change while its record does not. */
  #onPairChange(before: Task | undefined, after: Task | undefined): void {
    const record = recordOfChangedPair(this.#components.store, before, after)
    this.#markMounting(record?.current.volumes ?? [], record?.site)
    this.#reports.mark(record?.current.volumes ?? [])
  }

  /** A returning node may report before the next sweep, and its tasks must not count as lost. */
  #recheckIfDown(nodeId: string | undefined): void {
    if (nodeId !== undefined && this.#indexes.isDown(nodeId)) this.#worklist.nodes.add(nodeId)
  }

  /** The slot's tasks may be waiting for a move, a copy or the data's previous node. */
  #onVolumes(before: SlotVolumes | undefined, after: SlotVolumes | undefined): void {
    for (const record of [before, after])
      this.#markMounting(record?.current.volumes ?? [], record?.site)
    if (before === undefined || before.serviceId === '') return
    const { serviceId, slot, current, move } = before
    this.#markSlot(serviceId, slot)
    // The node's constraints were not enforced during the first copy.
    if (move?.phase === 'first-copy') this.#worklist.nodes.add(current.nodeId)
  }

  /**
   * Marks the slots that may mount the volumes, such as partners (`volumes/partners.ts`). Of the
   * slots that are bound to sites, only those at `site` are affected, if it is given.
   */
  #markMounting(names: readonly string[], site?: string): void {
    const { store } = this.#components
    for (const name of names) {
      // A slot keeps its partners until it has started on the volumes of its new spec.
      const records = store
        .find('slotVolumes', 'name', name)
        .filter((record) => record.slot === 1 || record.site)
      const former = records.flatMap(({ serviceId }) => store.get('services', serviceId) ?? [])
      for (const service of new Set([...store.find('services', 'volume', name), ...former])) {
        if (!hasOneSlot(service.spec)) continue
        // A service that had more replicas may have kept another slot than the first.
        const slots = isPerSite(store, service.spec)
          ? slotsOfSites(store, service, site)
          : [1, ...this.#indexes.slots.keys(service.id)]
        for (const slot of slots) this.#markSlot(service.id, slot)
      }
      // Any number in the name may be that of a slot.
      const slots = (name.match(/\d+/g) ?? []).map(Number)
      for (const { id } of store.find('services', 'volume', TEMPLATED_VOLUME)) {
        for (const slot of slots) if (this.#indexes.slots.get(id, slot)) this.#markSlot(id, slot)
      }
    }
  }

  #markSite(site: string): void {
    for (const id of site === '' ? [] : this.#indexes.siteServices) {
      this.#summaries.get(id)?.changedSites?.add(site)
      this.#markSiteSlots(id, site)
    }
  }

  #markSiteSlots(id: string, site?: string): void {
    const { store } = this.#components
    const service = store.get('services', id)
    if (service !== undefined) this.#worklist.mark(id, slotsOfSites(store, service, site))
  }

  #markSlot(serviceId: string, slot: SlotKey): void {
    this.#worklist.markSlot(serviceId, slot)
    this.#scheduler.queue.wake(serviceId)
  }

  #forgetNode(nodeId: string, nowMs: number): void {
    for (const standby of this.#indexes.standbysByPartner.members(nodeId))
      this.observations.restartNodeWait(standby.nodeId, nowMs)
    this.observations.forgetNode(nodeId)
    this.#nodes.forget(nodeId)
  }

  /** Marks the node and its slots, including those of services that have been removed. */
  #markNode(nodeId: string): void {
    const worklist = this.#worklist
    worklist.nodes.add(nodeId)
    this.#scheduler.onNode(nodeId)
    this.#standbys.onNode(nodeId, this.#indexes)
    for (const task of this.#components.store.find('tasks', 'nodeId', nodeId))
      worklist.markSlot(task.serviceId, slotKeyOf(task))
    for (const record of this.#components.store.find('slotVolumes', 'copyNodeId', nodeId)) {
      if (record.serviceId !== '') worklist.markSlot(record.serviceId, record.slot)
    }
    for (const serviceId of this.#indexes.globalServices) worklist.markSlot(serviceId, nodeId)
    this.#markSite(siteOf(this.#components.store.get('nodes', nodeId)))
    this.#notify(this.#nodeWatchers)
  }

  #notify(watchers: Set<string>): void {
    for (const serviceId of watchers) this.#worklist.mark(serviceId)
    watchers.clear()
  }

  /** Forgets what is known about the service, and marks all of its slots. */
  #markService(serviceId: string): void {
    const { slots, globalServices, allocations, pendingTasks } = this.#indexes
    this.#summaries.delete(serviceId)
    this.#unallocated.delete(serviceId)
    this.#worklist.mark(serviceId, slots.keys(serviceId))
    if (globalServices.has(serviceId)) this.#worklist.mark(serviceId, allocations.nodeIds())
    this.#markSiteSlots(serviceId)
    if (pendingTasks.has(serviceId)) this.#scheduler.queue.wake(serviceId)
  }

  #markUnallocated(): void {
    for (const serviceId of this.#unallocated) this.#markService(serviceId)
  }

  #markAllServices(): void {
    for (const { id } of this.#components.store.list('services')) this.#markService(id)
  }

  /** Includes removed services that tasks or volumes still refer to. */
  #markEverything(): void {
    const { store } = this.#components
    this.observations.syncWithStore(store)
    this.#summaries.clear()
    this.#markAllServices()
    for (const serviceId of this.#indexes.slots.serviceIds()) this.#markService(serviceId)
    const records = store.list('slotVolumes')
    for (const { serviceId } of records) if (serviceId !== '') this.#worklist.mark(serviceId)
    this.#reports.markAll()
    this.#moves.mark(new Set(records.map(({ current }) => current.nodeId)))
    for (const { id } of store.list('nodes')) this.#worklist.nodes.add(id)
    this.#nodes.requestSweep()
    this.#scheduler.onSwarmChange()
  }
}

function toPass(plan: Plan, reject: () => void): Pass {
  return { actions: plan.actions(), unstorable: plan.unstorable, rules: plan.rules, reject }
}
