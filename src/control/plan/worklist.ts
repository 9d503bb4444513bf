/** The slots, services and nodes that may need reconciling, now or at a later time. */
import { Heap, NOT_IN_HEAP } from '../../base/heap.ts'
import type { SlotKey } from '../model/slot-index.ts'

/** The work that is outstanding for one service. */
interface Entry {
  readonly slotKeys: Set<SlotKey>
  /** Whether the service has already overflowed a plan, so that other services go first. */
  isBacklog: boolean
}

/** A request to plan a service, and optionally one of its slots, at a monotonic time. */
export interface Timer {
  readonly serviceId: string
  readonly slotKey: SlotKey | undefined
  readonly atMs: number
}

interface QueuedTimer extends Timer {
  position: number
}

export class Worklist {
  readonly nodes = new Set<string>()
  readonly #services = new Map<string, Entry>()
  readonly #timers = new Heap<QueuedTimer>((a, b) => a.atMs < b.atMs)
  /** The earliest timer of each service and slot. */
  readonly #timersByKey = new Map<string, QueuedTimer>()
  #rotations = 0

  get hasWork(): boolean {
    return this.#services.size > 0 || this.nodes.size > 0
  }

  get nextWakeMs(): number {
    return this.#timers.first?.atMs ?? Infinity
  }

  /** Marks a service, and the given slots of it. */
  mark(serviceId: string, slotKeys: Iterable<SlotKey> = []): void {
    const entry = this.#entry(serviceId)
    for (const key of slotKeys) entry.slotKeys.add(key)
  }

  markSlot(serviceId: string, slotKey: SlotKey): void {
    this.#entry(serviceId).slotKeys.add(slotKey)
  }

  /** Marks a service whose changes did not all fit in a plan. */
  markBacklog(serviceId: string, slotKeys: Iterable<SlotKey>): void {
    this.mark(serviceId, slotKeys)
    this.#entry(serviceId).isBacklog = true
  }

  isMarked(serviceId: string): boolean {
    return this.#services.has(serviceId)
  }

  slotsOf(serviceId: string): Iterable<SlotKey> {
    return this.#services.get(serviceId)?.slotKeys ?? []
  }

  isBacklog(serviceId: string): boolean {
    return this.#services.get(serviceId)?.isBacklog === true
  }

  /** Lets the next service with a backlog go first. */
  rotateBacklog(): void {
    this.#rotations += 1
  }

  /**
   * Returns the marked services. The oldest come first, so that the older one wins when two request
   * the same port. Services with a backlog come last, so that they do not delay small changes, and
   * keep their order until it is rotated, so that consecutive passes can share a ranking.
   */
  services(createdVersion: (serviceId: string) => number): string[] {
    const fresh: string[] = []
    const backlog: string[] = []
    for (const [id, { isBacklog }] of this.#services) (isBacklog ? backlog : fresh).push(id)
    const byAge = (ids: readonly string[]): string[] =>
      ids
        .map((id) => ({ id, version: createdVersion(id) }))
        .toSorted((a, b) => a.version - b.version)
        .map(({ id }) => id)
    const sorted = byAge(backlog.toSorted())
    const first = this.#rotations % Math.max(sorted.length, 1)
    return [...byAge(fresh), ...sorted.slice(first), ...sorted.slice(0, first)]
  }

  /** Removes and returns up to `limit` slots. The service stays marked while it has more. */
  take(serviceId: string, limit: number): Set<SlotKey> {
    const { slotKeys } = this.#entry(serviceId)
    if (slotKeys.size <= limit) {
      this.#services.delete(serviceId)
      return slotKeys
    }
    const taken = new Set(slotKeys.values().take(limit))
    for (const key of taken) slotKeys.delete(key)
    return taken
  }

  addTimer(timer: Timer): void {
    const key = timerKey(timer)
    const existing = this.#timersByKey.get(key)
    if (existing !== undefined && existing.atMs <= timer.atMs) return
    if (existing !== undefined) this.#timers.remove(existing)
    const queued = { ...timer, position: NOT_IN_HEAP }
    this.#timersByKey.set(key, queued)
    this.#timers.put(queued)
  }

  markExpiredTimers(nowMs: number): void {
    for (let timer = this.#timers.first; timer && timer.atMs <= nowMs; timer = this.#timers.first) {
      this.#timers.remove(timer)
      this.#timersByKey.delete(timerKey(timer))
      this.mark(timer.serviceId, timer.slotKey === undefined ? [] : [timer.slotKey])
    }
  }

  #entry(serviceId: string): Entry {
    const existing = this.#services.get(serviceId)
    if (existing !== undefined) return existing
    const entry = { slotKeys: new Set<SlotKey>(), isBacklog: false }
    this.#services.set(serviceId, entry)
    return entry
  }
}

function timerKey({ serviceId, slotKey = '' }: Timer): string {
  return `${serviceId}/${slotKey}`
}
