/**
 * The scheduler assigns each pending task a node (`ranking.ts`) and an address. A task that fits
 * nowhere stays pending and records the reason. Tasks with data on a node are placed first, and
 * only on that node, their *home* (`volume-placement.ts`). The behaviour follows SwarmKit's
 * `manager/scheduler/scheduler.go`.
 */
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import type { Plan } from '../plan/plan.ts'
import { mayTakePlace } from './handover-placement.ts'
import { lacksDevices } from './node-filters.ts'
import { PendingQueue, type Wait } from './pending-queue.ts'
import { Placement } from './placement.ts'
import { RankingCache } from './ranking-cache.ts'
import { buildRequirements } from './requirements.ts'

/** Time for nodes to report a device that a new task asks for. */
const REPORT_WAIT_MS = 1_000

/** The orchestrators' results in this pass. */
export interface SchedulerInput {
  /** Service ID → the reason why its endpoint could not be allocated. */
  readonly blocked: ReadonlyMap<string, string>
  /** Whether a service has changes that are left for a later pass. */
  readonly isUnplanned: (serviceId: string) => boolean
}

/** One service's pending tasks in one pass. */
interface Batch {
  readonly service: Service
  readonly wait: Wait
  /** The tasks without a home, in groups that can be placed alike, in slot order. */
  readonly groups: readonly (readonly Task[])[]
}

/** One instance exists per leadership term. */
export class Scheduler {
  readonly queue = new PendingQueue()
  readonly #rankings: RankingCache
  /** Service ID → its position among the services whose tasks exceeded the last pass's limits. */
  #deferred = new Map<string, number>()
  /**
   * The services that were deferred when the current round began, and still are. Services that are
   * deferred later do not extend the round, because those that fit nowhere are retried without end.
   */
  #round = new Set<string>()

  constructor(limits: { readonly rankedNodes: number }) {
    this.#rankings = new RankingCache(limits.rankedNodes)
  }

  /** The deferred services left in the current round. One pass separates any two rounds. */
  get round(): ReadonlySet<string> {
    return this.#round
  }

  onTask(before: Task | undefined, after: Task | undefined, nowMs: number): void {
    this.queue.onTask(before, after, nowMs)
    if (before !== undefined) this.#rankings.markStale(before.nodeId)
    if (after !== undefined) this.#rankings.markStale(after.nodeId)
  }

  onNode(nodeId: string): void {
    this.#rankings.markStale(nodeId)
    this.queue.onNode(nodeId)
  }

  /** A task may be waiting for the address of the attached container. */
  onAttachment(nodeId: string): void {
    this.#rankings.markStale(nodeId)
    this.queue.wakeAll()
  }

  /** Call if a plan that looked at these services was not applied. */
  onRejected(serviceIds: ReadonlySet<string>): void {
    for (const serviceId of serviceIds) this.queue.wake(serviceId)
  }

  /** Call when a network or the cluster object has changed. */
  onSwarmChange(): void {
    this.#rankings.clear()
    this.queue.wakeAll()
  }

  /** Assigns pending tasks in `plan`. Returns the IDs of the services that it has looked at. */
  plan(plan: Plan, input: SchedulerInput): ReadonlySet<string> {
    for (const serviceId of plan.servicesWithNewTasks) this.queue.wake(serviceId)
    for (const serviceId of input.blocked.keys()) this.queue.wake(serviceId)
    const { ready, reservations } = this.queue.take(plan.allocations, plan.context.nowMs)
    const serviceIds = new Set([...ready, ...reservations.keys()])
    const placement = new Placement(plan)
    const services = [...serviceIds].flatMap((id) => plan.get('services', id) ?? [])
    const batches = services
      .toSorted((a, b) => a.meta.createdVersion - b.meta.createdVersion)
      .flatMap((service) => this.#placeAtHome(placement, service, input) ?? [])
      .map((batch) => withoutRetries(batch, reservations.get(batch.service.id)))
    // Tasks without a home node go last, so that they cannot take capacity that another task needs
    // on the node with its data.
    placement.reserveHomes()
    const deferred = this.#deferred
    const position = ({ service }: Batch): number => deferred.get(service.id) ?? deferred.size
    this.#deferred = new Map()
    for (const batch of batches.toSorted((a, b) => position(a) - position(b))) {
      this.#place(placement, batch, input)
    }
    const deferredIds = new Set(this.#deferred.keys())
    this.#round = this.#round.size > 0 ? this.#round.intersection(deferredIds) : deferredIds
    this.#rankings.finishPass(plan)
    return serviceIds
  }

  #placeAtHome(placement: Placement, service: Service, input: SchedulerInput): Batch | undefined {
    const { plan } = placement
    const tasks = plan.pendingTasks(service.id)
    if (tasks.length === 0) return undefined
    const overflows = plan.overflows
    const wait: Wait = { capacity: [], release: false, reserves: false }
    if (!isAllocated(service)) {
      const reason = input.blocked.get(service.id)
      if (reason !== undefined) placement.markAllPending(tasks, reason)
      return undefined
    }
    const others = placement.placeAtHome(service, tasks, wait)
    if (plan.overflows > overflows) this.queue.wake(service.id)
    return { service, wait, groups: groupAlike(plan, others) }
  }

  #place(placement: Placement, { service, wait, groups }: Batch, input: SchedulerInput): void {
    const { plan } = placement
    const overflows = plan.overflows
    let isFinished = true
    let isDeferred = false
    for (const tasks of groups) {
      const [first] = tasks
      if (first === undefined) continue
      // The orchestrator may be about to replace the tasks of an earlier spec.
      const isOutdated = first.specVersion !== service.specVersion && input.isUnplanned(service.id)
      if (isOutdated) {
        isFinished = false
        continue
      }
      const requirements = buildRequirements(first, service, plan.store)
      const group = { service, requirements, tasks, wait }
      // Tasks of global services, and replicas that are being rebalanced, already name their node.
      if (first.nodeId !== '') {
        placement.placeOnNamed(group)
        continue
      }
      const deadlineMs = reportDeadlineMs(plan, first)
      if (deadlineMs !== undefined) {
        this.queue.refreshBy(deadlineMs)
        wait.release = true
        continue
      }
      const ranking = this.#rankings.get(plan, service, requirements)
      isDeferred = ranking === undefined
      if (ranking === undefined) break
      placement.placeOnBest(group, ranking)
    }
    isDeferred ||= plan.overflows > overflows
    if (isDeferred) this.#deferred.set(service.id, this.#deferred.size)
    if (isDeferred || !isFinished) this.queue.wake(service.id)
    else if (wait.release || wait.capacity.length > 0) this.queue.wait(service.id, wait)
  }
}

/** Leaves out the tasks without a home if nothing has happened that they were waiting for. */
function withoutRetries(batch: Batch, earlier: Wait | undefined): Batch {
  if (earlier === undefined) return batch
  return { ...batch, groups: [], wait: { ...earlier, reserves: batch.wait.reserves } }
}

/** Groups tasks by spec version, by whether they name their node, by handover and by site. */
function groupAlike(plan: Plan, tasks: readonly Task[]): Task[][] {
  const groups = Map.groupBy(
    tasks,
    (task) =>
      4 * task.specVersion + 2 * Number(mayTakePlace(plan, task)) + Number(task.nodeId === ''),
  )
  return [...groups.values()].flatMap((group) =>
    group.some(({ site }) => site) ? [...Map.groupBy(group, ({ site }) => site).values()] : [group],
  )
}

/**
 * Returns the monotonic time until which a pending task waits for more nodes to report its devices,
 * or undefined if it can be placed now. Without the wait, the first node to report would get all
 * the replicas of a new service.
 */
function reportDeadlineMs(plan: Plan, task: Task): number | undefined {
  if (task.spec.RunOptions?.devices === undefined) return undefined
  const { nowMs } = plan.context
  const isNew = plan.store.get('tasks', task.id) === undefined
  const deadlineMs = (isNew ? nowMs : plan.observations.firstSeenMs(task.id)) + REPORT_WAIT_MS
  const mayReport = (node: Node): boolean =>
    node.status.state === 'ready' && lacksDevices(task, node)
  return nowMs < deadlineMs && plan.store.list('nodes').some(mayReport) ? deadlineMs : undefined
}
