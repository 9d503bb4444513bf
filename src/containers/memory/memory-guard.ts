/**
 * Keeps a container that leaks memory from harming the others. When memory runs short, the one that
 * has grown most becomes the OOM killer's first choice. That does no harm on a node that is merely
 * well filled. The container is stopped only if the node stays short although the kernel has killed
 * one of its processes, or if it grows while the node thrashes.
 *
 * The kernel's notifications count the page cache, or arrive together with the first kill, so the
 * guard polls. It sleeps for as long as a fast leak would take to use up the free memory.
 */
import { join } from 'node:path'
import type { Timer } from '../../base/clock.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { errorText } from '../../base/errors.ts'
import { LatestTask } from '../../base/latest-task.ts'
import { sum } from '../../base/numbers.ts'
import { TASK_SLICE } from '../../host/unit-names.ts'
import { DEFAULT_PARENT } from '../../runtime/oci/cgroup-parent.ts'
import { failureOf, type LimitationReporter } from '../../store/tables/node-limitations.ts'
import type { NodeContainers } from '../interfaces.ts'
import { readCgroupMemory, readMachineMemory } from './cgroup-memory.ts'
import type { Evictions } from './evictions.ts'
import { Growth } from './growth.ts'
import { MIB, MemoryReserve } from './reserve.ts'
import { WatchedContainer, runningPid } from './watched-container.ts'

/** The speed of a fast leak. */
const LEAK_BYTES_PER_MS = (256 * MIB) / 1000
const INTERVAL_MIN_MS = 250
const INTERVAL_MAX_MS = 60_000
/** A container is listed a little after its start, and a leak often begins with it. */
const START = { periodMs: 5_000, intervalMs: 500 }
/** How long a kill counts against a container, and how long an eviction may take. */
const RECENT_MS = 60_000
/**
 * The node thrashes if it has this many major page faults in one period, with no memory left. A
 * program that is starting, or a database with mapped files, causes many faults on a healthy node.
 */
const THRASHING = { faults: 1000, periodMs: 30_000, freeShare: 0.05, freeMaxBytes: 64 * MIB }
/** A task that only grew as the thrashing began may have reached its normal size. */
const GROWING_MS = 20_000

interface MemoryGuardComponents extends ClockAndLog {
  readonly containers: Pick<NodeContainers, 'list'>
  readonly limitations: LimitationReporter
  /** Returns the directory of a container's memory cgroup, if it has one. */
  readonly findCgroup: (pid: number, id: string) => Promise<string | undefined>
  readonly evictions: Pick<Evictions, 'evict'>
}

interface Paths {
  /** The top of the cgroup hierarchy that has the memory controller. */
  readonly root: string
  readonly proc: string
}

/** The memory of all containers together. */
interface MemoryPool {
  readonly capacityBytes: number
  readonly freeBytes: number
  /** Memory is short when less than this is free. */
  readonly marginBytes: number
  readonly majorFaults: number
}

export class MemoryGuard implements AsyncDisposable {
  readonly #components: MemoryGuardComponents
  readonly #paths: Paths
  readonly #reserves: readonly MemoryReserve[]
  readonly #passes = new LatestTask<'pass'>(
    () => this.#pass(),
    (error) => this.#reportFailure([errorText(error)]),
  )
  /** The running containers, by their ID and PID. */
  #watched = new Map<string, WatchedContainer>()
  /** The growth of everything else, such as builds, the system and another daemon's containers. */
  readonly #others = new Growth()
  /** The start of the current period without free memory. */
  #shortage: { readonly sinceMs: number; readonly majorFaults: number } | undefined
  #startedAtMs = -Infinity
  #timer: Timer | undefined
  #isDisposed = false

  constructor(components: MemoryGuardComponents, paths: Paths) {
    this.#components = components
    this.#paths = paths
    const parents = [TASK_SLICE, DEFAULT_PARENT]
    this.#reserves = parents.map((parent) => new MemoryReserve(join(paths.root, parent)))
    this.onContainerStart()
  }

  onContainerStart(): void {
    this.#startedAtMs = this.#components.clock.monotonicMs()
    this.#passes.request('pass')
  }

  /** Resolves when no measurement is in progress. */
  settled(): Promise<void> {
    return this.#passes.settled()
  }

  /** Containers outlive the daemon, and keep their limit for its successor. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#isDisposed = true
    await this.settled()
    this.#timer?.cancel()
    const watched = await this.#refresh()
    for (const container of watched) container.setPreferred(false)
    if (watched.length === 0) await Promise.all(this.#reserves.map((reserve) => reserve.remove()))
  }

  async #pass(): Promise<void> {
    if (this.#isDisposed) return
    const nowMs = this.#components.clock.monotonicMs()
    let sleepMs = INTERVAL_MAX_MS
    try {
      const watched = await this.#refresh()
      if (watched.length > 0) {
        const memory = await this.#updateReserve(watched)
        sleepMs = (memory.freeBytes - memory.marginBytes / 2) / LEAK_BYTES_PER_MS
        this.#judge(watched, memory, nowMs)
      }
      this.#reportFailure([])
    } finally {
      const limitMs =
        nowMs - this.#startedAtMs < START.periodMs ? START.intervalMs : INTERVAL_MAX_MS
      const delayMs = Math.max(INTERVAL_MIN_MS, Math.min(sleepMs, limitMs))
      this.#timer?.cancel()
      this.#timer = this.#components.clock.after(delayMs, () => this.#passes.request('pass'))
    }
  }

  async #refresh(): Promise<readonly WatchedContainer[]> {
    const current = new Map<string, WatchedContainer>()
    for (const container of this.#components.containers.list()) {
      const pid = runningPid(container)
      if (pid === undefined) continue
      const key = `${container.id} ${pid}`
      const known = this.#watched.get(key)
      const cgroup = known?.cgroup ?? (await this.#components.findCgroup(pid, container.id))
      if (cgroup === undefined) continue
      const watched = known ?? new WatchedContainer(container, cgroup, this.#paths.proc)
      watched.container = container
      current.set(key, watched)
    }
    this.#watched = current
    return [...current.values()]
  }

  async #updateReserve(watched: readonly WatchedContainer[]): Promise<MemoryPool> {
    const reserve = this.#reserves.find((parent) =>
      watched.some(({ cgroup }) => cgroup.startsWith(`${parent.cgroup}/`)),
    )
    const machine = readMachineMemory(this.#paths.root, this.#paths.proc)
    await reserve?.update(machine.totalBytes, sum(watched.map((each) => each.reservedBytes)))
    const parent = reserve?.cgroup ?? this.#paths.root
    const { limitBytes, usedBytes, majorFaults } = readCgroupMemory(parent)
    const capacityBytes = Math.min(machine.totalBytes, limitBytes)
    const freeBytes = Math.min(machine.freeBytes, limitBytes - usedBytes) + machine.freeSwapBytes
    const marginBytes = Math.max(capacityBytes / 10, Math.min(96 * MIB, capacityBytes / 3))
    return { capacityBytes, freeBytes, marginBytes, majorFaults }
  }

  #judge(watched: readonly WatchedContainer[], memory: MemoryPool, nowMs: number): void {
    for (const container of watched) container.measure(nowMs)
    const isThrashing = this.#isThrashing(memory, nowMs)
    const ownBytes = sum(watched.map(({ sizeBytes }) => sizeBytes))
    const sizes = new Map(watched.map(({ growth, excessBytes }) => [growth, excessBytes]))
    sizes.set(this.#others, memory.capacityBytes - memory.freeBytes - ownBytes)
    Growth.record(sizes, memory.capacityBytes, nowMs)

    const suspect = memory.freeBytes < memory.marginBytes ? findSuspect(watched) : undefined
    for (const container of watched) container.setPreferred(container === suspect)
    const isRecent = (timeMs: number): boolean => nowMs - timeMs < RECENT_MS
    if (suspect === undefined || isRecent(suspect.evictedAtMs)) return
    const isGrowing = nowMs - suspect.growth.grewAtMs < GROWING_MS
    if (isRecent(suspect.killedAtMs) || (isThrashing && isGrowing)) {
      suspect.evictedAtMs = nowMs
      void this.#components.evictions.evict(suspect.container)
    }
  }

  #isThrashing({ freeBytes, capacityBytes, majorFaults }: MemoryPool, nowMs: number): boolean {
    const shortage = this.#shortage ?? { sinceMs: nowMs, majorFaults }
    const isExhausted =
      freeBytes < Math.min(capacityBytes * THRASHING.freeShare, THRASHING.freeMaxBytes)
    const isComplete = nowMs - shortage.sinceMs >= THRASHING.periodMs
    this.#shortage = isExhausted && !isComplete ? shortage : undefined
    return isExhausted && isComplete && majorFaults - shortage.majorFaults >= THRASHING.faults
  }

  #reportFailure(causes: readonly string[]): void {
    const effect = 'the node is not protected from containers that leak memory'
    this.#components.limitations.set('memory guard', failureOf(causes, { effect }))
  }
}

/** Returns the container that has grown most, unless most of the growth has other causes. */
function findSuspect(watched: readonly WatchedContainer[]): WatchedContainer | undefined {
  const candidates = watched.filter(({ mayBeStopped }) => mayBeStopped)
  if (sum(candidates.map(({ growth }) => growth.share)) < 0.5) return undefined
  return candidates.reduce((a, b) => (b.growth.share > a.growth.share ? b : a))
}
