/**
 * The nodes' side of partition contracts in a fake swarm. It tracks the copies that really run,
 * whatever the store says: a copy on a node that is cut off runs until its own deadline. It throws
 * if two copies of a `single` slot ever overlap.
 */
import { assert } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import type { Random } from '../../base/random.ts'
import type { LeaseAnswer, LeaseRequest } from '../../store/leases.ts'
import type { TaskContract } from '../../store/specs/partition-contract.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isSingle } from '../model/task-state.ts'

/** The nodes' clocks are slower than the leader's, so their leases last longer. */
const CLOCK_RATE = 0.99
/** A node that is waiting for a lease or a renewal asks this often. */
const RETRY_MS = 200
/** How long a copy takes to stop if its node did not report the end itself. */
const STOP_MS = 300

interface Components {
  readonly clock: Pick<Clock, 'monotonicMs'>
  readonly random: Random
  readonly store: StoreView
  readonly unreachable: ReadonlySet<string>
  /** Asks the current leader. Returns undefined if there is none. */
  readonly ask: (nodeId: string, request: LeaseRequest) => LeaseAnswer | undefined
}

/** A node's state for one lease. */
interface Holder {
  readonly contract: TaskContract
  /** The task that runs under the lease, or is waiting for it. */
  task: Task
  /** 0 until the lease is granted. */
  untilMs: number
  isRunning: boolean
  nextRequestMs: number
  stopsAtMs: number
}

/** A request in transit to the leader. */
interface Message {
  readonly holder: Holder
  readonly isHeld: boolean
  readonly sentMs: number
  readonly arrivesMs: number
}

export class LeaseHolders {
  /** Each request is delayed by a random time below this. */
  delayMaxMs = 1
  readonly #components: Components
  /** Lease ID → its holder. */
  readonly #holders = new Map<string, Holder>()
  /** Tasks that their contract has stopped, and whose end has yet to be reported. */
  readonly #stopped = new Set<string>()
  #inFlight: Message[] = []

  constructor(components: Components) {
    this.#components = components
  }

  /** The nodes on which copies of tasks with a contract are running, sorted. */
  get runningOn(): string[] {
    return this.#running()
      .map(({ nodeId }) => nodeId)
      .toSorted()
  }

  /** Starts the task if it needs no lease or its node has one. Otherwise the node asks for one. */
  maybeStart(task: Task): boolean {
    const { partition: contract } = task
    if (contract === undefined) return true
    const waiting = { untilMs: 0, isRunning: false, nextRequestMs: 0, stopsAtMs: Infinity }
    const holder = this.#holders.get(contract.leaseId) ?? { contract, task, ...waiting }
    this.#holders.set(contract.leaseId, holder)
    holder.task = task
    if (holder.untilMs === 0) return false
    holder.isRunning = false
    this.#assertOnlyCopy(task)
    holder.isRunning = true
    return true
  }

  wasStopped(task: Task): boolean {
    return this.#stopped.has(task.id)
  }

  /** Call when the node reports that the task has ended. This gives up the lease. */
  release(task: Task): void {
    this.#stopped.delete(task.id)
    if (task.partition !== undefined) this.#holders.delete(task.partition.leaseId)
  }

  /** Call when the node has restarted a task itself, under the same lease. */
  restart(successor: Task): void {
    const holder = this.#holders.get(successor.partition?.leaseId ?? '')
    if (holder !== undefined) holder.task = successor
  }

  /** Like `restart`, for a successor that will call `maybeStart` after its restart delay. */
  suspend(successor: Task): void {
    const holder = this.#holders.get(successor.partition?.leaseId ?? '')
    if (holder !== undefined) Object.assign(holder, { task: successor, isRunning: false })
  }

  /** Stops the copies whose time is up, and sends and delivers the requests that are due. */
  step(): void {
    if (this.#holders.size === 0 && this.#inFlight.length === 0) return
    const nowMs = this.#components.clock.monotonicMs()
    for (const holder of this.#holders.values()) this.#stepHolder(holder, nowMs)
    const arrived = this.#inFlight.filter(({ arrivesMs }) => arrivesMs <= nowMs)
    this.#inFlight = this.#inFlight.filter(({ arrivesMs }) => arrivesMs > nowMs)
    for (const message of arrived) this.#deliver(message, nowMs)
  }

  #stepHolder(holder: Holder, nowMs: number): void {
    const { store, unreachable, random } = this.#components
    const { task, contract, untilMs } = holder
    if (holder.stopsAtMs <= nowMs || (untilMs > 0 && untilMs <= nowMs)) {
      this.#holders.delete(contract.leaseId)
      if (holder.isRunning) this.#stopped.add(task.id)
      return
    }
    if (unreachable.has(task.nodeId)) return
    const stored = store.get('tasks', task.id)
    if (stored === undefined || isTerminal(stored.status.state)) {
      holder.stopsAtMs = Math.min(holder.stopsAtMs, nowMs + STOP_MS)
    }
    if (holder.nextRequestMs > nowMs) return
    holder.nextRequestMs = nowMs + RETRY_MS
    const arrivesMs = nowMs + random.integer(this.delayMaxMs)
    this.#inFlight.push({ holder, isHeld: untilMs > 0, sentMs: nowMs, arrivesMs })
  }

  #deliver({ holder, isHeld, sentMs }: Message, nowMs: number): void {
    const { ask, unreachable } = this.#components
    const { nodeId } = holder.task
    const { leaseId, durationMs } = holder.contract
    const answer = ask(nodeId, { leaseId, isHeld })
    const untilMs = sentMs + durationMs / CLOCK_RATE
    if (answer?.type !== 'granted' || unreachable.has(nodeId) || untilMs <= nowMs) return
    holder.untilMs = Math.max(holder.untilMs, untilMs)
    holder.nextRequestMs = sentMs + durationMs / 3
  }

  #assertOnlyCopy(task: Task): void {
    if (!isSingle(task)) return
    const { serviceName, slot } = task
    const other = this.#running().find(
      (copy) => isSingle(copy) && copy.serviceName === serviceName && copy.slot === slot,
    )
    assert(
      other === undefined,
      `${serviceName}.${slot} runs twice, on ${other?.nodeId} and on ${task.nodeId}`,
    )
  }

  #running(): Task[] {
    return [...this.#holders.values()].filter(({ isRunning }) => isRunning).map(({ task }) => task)
  }
}
