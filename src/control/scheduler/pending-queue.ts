/**
 * Decides which services the scheduler looks at. Once a service's pending tasks have been found not
 * to fit, they cost nothing until something happens that could help them.
 */
import type { Task } from '../../store/tables/tasks.ts'
import type { Allocations } from '../plan/allocations.ts'
import { isPending, isReleased } from '../model/task-state.ts'
import { fitsOn } from './filters.ts'
import type { TaskRequirements } from './requirements.ts'

/**
 * A change in load that does not help a task can still change the reason why it is pending. The
 * reasons are refreshed at most this often.
 */
const REASON_REFRESH_MS = 1_000

/** Makes the interval longer while more than 20 services are waiting. */
const REFRESH_MS_PER_SERVICE = 50

/** Number of services whose reasons one pass refreshes, if it has nothing else to schedule. */
const REFRESHES_PER_PASS = 5

/** The conditions under which a service's pending tasks are retried. */
export interface Wait {
  /** Capacity on a node, for a task with any of these requirements. */
  readonly capacity: TaskRequirements[]
  /** Any release of resources, because they need a network address or a particular node. */
  release: boolean
  /** A task to stop on the node with their data. Every pass must reserve capacity for them. */
  reserves: boolean
  /** A monotonic time, because they wait for the node with their data only until then. */
  untilMs?: number
}

/** The services that one pass looks at. */
interface Due {
  /** Services whose pending tasks may fit, or may need a new reason. */
  readonly ready: ReadonlySet<string>
  /** Services that only need capacity to be reserved on a home node, and otherwise keep waiting. */
  readonly reservations: ReadonlyMap<string, Wait>
}

export class PendingQueue {
  /** IDs of the services to look at in the next pass. */
  readonly #ready = new Set<string>()
  readonly #waiting = new Map<string, Wait>()
  /** The subset of `#waiting` that reserves capacity. */
  readonly #reservations = new Map<string, Wait>()
  /** Nodes that have changed, or on which resources were released, since the last pass. */
  readonly #releasedNodes = new Set<string>()
  /** The subset of `#waiting` whose reasons are due to be refreshed, in order. */
  readonly #stale = new Set<string>()
  #refreshAtMs = Infinity

  get hasWork(): boolean {
    return this.#ready.size > 0 || this.#releasedNodes.size > 0 || this.#stale.size > 0
  }

  get nextWakeMs(): number {
    return this.#refreshAtMs
  }

  wake(serviceId: string): void {
    this.#waiting.delete(serviceId)
    this.#reservations.delete(serviceId)
    this.#stale.delete(serviceId)
    this.#ready.add(serviceId)
  }

  wakeAll(): void {
    for (const serviceId of this.#waiting.keys()) this.wake(serviceId)
  }

  wait(serviceId: string, wait: Wait): void {
    this.#waiting.set(serviceId, wait)
    this.refreshBy(wait.untilMs ?? Infinity)
    if (wait.reserves) this.#reservations.set(serviceId, wait)
    else this.#reservations.delete(serviceId)
  }

  /** Looks at the waiting services again at the given monotonic time, if not earlier. */
  refreshBy(atMs: number): void {
    this.#refreshAtMs = Math.min(this.#refreshAtMs, atMs)
  }

  onTask(before: Task | undefined, after: Task | undefined, nowMs: number): void {
    if (after !== undefined && isPending(after)) this.wake(after.serviceId)
    else if (before !== undefined && isPending(before)) this.wake(before.serviceId)
    if (this.#waiting.size === 0) return
    if (before !== undefined && isReleased(before, after)) this.#releasedNodes.add(before.nodeId)
    for (const serviceId of this.#reservations.keys()) this.wake(serviceId)
    const delayMs = Math.max(REASON_REFRESH_MS, this.#waiting.size * REFRESH_MS_PER_SERVICE)
    this.refreshBy(nowMs + delayMs)
  }

  /** A changed node may have capacity for some tasks, and may change the reasons of the others. */
  onNode(nodeId: string): void {
    if (this.#waiting.size === 0) return
    this.#releasedNodes.add(nodeId)
    this.#refreshAtMs = -Infinity
  }

  /** Removes and returns the services for the next pass. */
  take(allocations: Allocations, nowMs: number): Due {
    if (this.#refreshAtMs <= nowMs) {
      this.#refreshAtMs = Infinity
      for (const serviceId of this.#waiting.keys()) this.#stale.add(serviceId)
    }
    if (this.#releasedNodes.size > 0) this.#wakeForReleases(allocations)
    if (this.#ready.size === 0) {
      for (const serviceId of this.#stale.values().take(REFRESHES_PER_PASS)) this.wake(serviceId)
    }
    const ready = new Set(this.#ready)
    this.#ready.clear()
    const reservations = ready.size > 0 ? [...this.#reservations] : []
    return { ready, reservations: new Map(reservations.filter(([id]) => !ready.has(id))) }
  }

  #wakeForReleases(allocations: Allocations): void {
    const usages = [...this.#releasedNodes].flatMap((nodeId) => allocations.usageOf(nodeId) ?? [])
    this.#releasedNodes.clear()
    for (const [serviceId, { capacity, release }] of this.#waiting) {
      const hasCapacity = (requirements: TaskRequirements): boolean =>
        usages.some((usage) => fitsOn(requirements, usage))
      if (release || capacity.some(hasCapacity)) this.wake(serviceId)
    }
  }
}
