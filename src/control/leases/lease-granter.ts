/**
 * Grants the leases of `single` tasks (`store/leases.ts`), so that at most one copy of each slot
 * runs. One granter exists per leadership term. It reads only the committed store, and the caller
 * must confirm the leader's quorum after a request has arrived and before it asks for the answer.
 * `docs/internals/slot.md#leases` has the safety argument.
 */
import type { Clock } from '../../base/clock.ts'
import { NS_PER_MS } from '../../base/numbers.ts'
import type { LeaseAnswer, LeaseRequest } from '../../store/leases.ts'
import type { TaskContract } from '../../store/specs/partition-contract.ts'
import { awaitsHandover } from '../../store/specs/task-handover.ts'
import { isTerminal, slotKey, type Task } from '../../store/tables/tasks.ts'
import type { Commit, StoreView } from '../../store/view.ts'
import { withTemplateDefaults } from '../model/task-template.ts'
import {
  isUnassigned,
  shouldRun,
  isSingle,
  mayBeRunning,
  type SingleTask,
} from '../model/task-state.ts'

/** The leader waits longer than a lease lasts, in case its clock is faster than the holder's. */
const DRIFT_FRACTION = 0.02
const MARGIN_MS = 500

const GRANTED: LeaseAnswer = { type: 'granted' }

const NOT_WANTED = 'the task is being shut down'
const STILL_HELD = 'the previous task may still be running'
const NEW_LEADER = 'a new leader waits one full lease before it grants any'

/** A lease that a node may be holding. */
interface Claim {
  readonly leaseId: string
  /** Monotonic time by which the holder has certainly stopped its task. */
  readonly untilMs: number
  /** Whether this leader granted the lease. Otherwise it assumes that an earlier leader did. */
  readonly isGranted: boolean
  /** For a task that is shutting down, the end of its grace period, and so of its renewals. */
  readonly stopByMs?: number
}

interface Components {
  readonly store: StoreView
  readonly clock: Pick<Clock, 'monotonicMs'>
}

/** Follows the store from construction until `close` is called. */
export class LeaseGranter {
  readonly #components: Components
  /** {@link lockName} → the slot's claims. Expired claims are dropped on the next write. */
  readonly #claims = new Map<string, readonly Claim[]>()
  readonly #unsubscribe: () => void
  #term: { readonly startMs: number; readonly startIndex: number }

  /** The store must already contain everything that earlier leaders committed. */
  constructor(components: Components) {
    this.#components = components
    this.#term = this.#assumeEarlierGrants()
    this.#unsubscribe = components.store.onCommit((commit) => this.#onCommit(commit))
  }

  /** Answers the requests of one node, in order. */
  answer(nodeId: string, requests: readonly LeaseRequest[]): LeaseAnswer[] {
    const unfinished = new Map<string, Task>()
    for (const task of this.#components.store.find('tasks', 'nodeId', nodeId)) {
      if (task.partition === undefined || isTerminal(task.status.state)) continue
      if (!isUnassigned(task)) unfinished.set(task.partition.leaseId, task)
    }
    return requests.map(({ leaseId, isHeld }) => {
      const task = unfinished.get(leaseId)
      if (task === undefined) return refuse('the leader has no such task on this node')
      if (isSingle(task)) return isHeld ? this.#renew(task) : this.#acquire(task)
      return isHeld || this.#isWanted(task) ? GRANTED : refuse(NOT_WANTED)
    })
  }

  /** Returns the time until which the task may be running under a lease, or 0 if it has none. */
  heldUntilMs(task: Task): number {
    const leaseId = task.partition?.leaseId
    return this.#liveClaims(task).find((claim) => claim.leaseId === leaseId)?.untilMs ?? 0
  }

  close(): void {
    this.#unsubscribe()
  }

  /**
   * A holder needs no waiting period, because the slot was its own when it sent the request. A task
   * that is shutting down is renewed only by a leader that has already renewed it, because another
   * leader may have given the slot away while the request was in transit.
   */
  #renew(task: SingleTask): LeaseAnswer {
    const granted = this.#liveClaims(task).find(({ isGranted }) => isGranted)
    if (granted !== undefined && granted.leaseId !== task.partition.leaseId) {
      return refuse(STILL_HELD)
    }
    if (this.#isWanted(task)) return this.#grant(task)
    const nowMs = this.#components.clock.monotonicMs()
    const stopByMs = granted?.stopByMs ?? nowMs + stopGraceMs(task)
    if (granted === undefined || stopByMs <= nowMs) return refuse(NOT_WANTED)
    return this.#grant(task, { stopByMs })
  }

  #acquire(task: SingleTask): LeaseAnswer {
    const obstacle = this.#grantObstacle(task)
    return obstacle === undefined ? this.#grant(task) : refuse(obstacle)
  }

  #grant(task: SingleTask, fields: Pick<Claim, 'stopByMs'> = {}): LeaseAnswer {
    this.#record(task, { ...fields, isGranted: true })
    return GRANTED
  }

  #grantObstacle(task: SingleTask): string | undefined {
    if (!this.#isWanted(task)) return NOT_WANTED
    // No leader grants such a task a lease, so it is not a rival when its predecessor restarts.
    if (awaitsHandover(task)) return STILL_HELD
    const { leaseId } = task.partition
    const isRival = (other: Task): boolean =>
      isSingle(other) &&
      other.partition.leaseId !== leaseId &&
      shouldRun(other) &&
      !awaitsHandover(other)
    const others = this.#liveClaims(task).filter((claim) => claim.leaseId !== leaseId)
    if (others.length > 0 || this.#tasksOfSlot(task).some(isRival)) return STILL_HELD
    return this.#mayHaveUnknownHolder(task) ? NEW_LEADER : undefined
  }

  /** The store of a forced leader may lack the task that holds the slot. */
  #mayHaveUnknownHolder({ serviceId, partition }: SingleTask): boolean {
    const { store, clock } = this.#components
    const { startMs, startIndex } = this.#term
    const createdIndex = store.get('services', serviceId)?.meta.createdVersion ?? 0
    return createdIndex <= startIndex && clock.monotonicMs() < startMs + waitMs(partition)
  }

  #isWanted(task: Task): boolean {
    return shouldRun(task) && this.#components.store.get('services', task.serviceId) !== undefined
  }

  #assumeEarlierGrants(): { startMs: number; startIndex: number } {
    const { store, clock } = this.#components
    for (const task of store.list('tasks')) {
      if (isSingle(task) && mayBeRunning(task) && !awaitsHandover(task))
        this.#record(task, { isGranted: false })
    }
    return { startMs: clock.monotonicMs(), startIndex: store.index }
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'restored') {
      this.#term = this.#assumeEarlierGrants()
      return
    }
    if (this.#claims.size === 0) return
    for (const change of commit.changes) {
      if (change.table === 'tasks') this.#onTask(change.before, change.after)
    }
  }

  /** Releases a lease once its node has reported the end of the last task that ran under it. */
  #onTask(before: Task | undefined, after: Task | undefined): void {
    if (before === undefined || !isSingle(before)) return
    const { leaseId } = before.partition
    const isUsingLease = (task: Task): boolean =>
      task.partition?.leaseId === leaseId && mayBeRunning(task)
    const isReleased = after !== undefined && !this.#tasksOfSlot(after).some(isUsingLease)
    const kept = this.#liveClaims(before).filter(
      (claim) => !isReleased || claim.leaseId !== leaseId,
    )
    if (kept.length === 0) this.#claims.delete(lockName(before))
    else this.#claims.set(lockName(before), kept)
  }

  /** Records that the task's lease starts now. */
  #record(task: SingleTask, fields: Pick<Claim, 'isGranted' | 'stopByMs'>): void {
    const { leaseId } = task.partition
    const untilMs = this.#components.clock.monotonicMs() + waitMs(task.partition)
    const others = this.#liveClaims(task).filter((claim) => claim.leaseId !== leaseId)
    this.#claims.set(lockName(task), [...others, { ...fields, leaseId, untilMs }])
  }

  #liveClaims(task: Task): Claim[] {
    const nowMs = this.#components.clock.monotonicMs()
    return (this.#claims.get(lockName(task)) ?? []).filter(({ untilMs }) => untilMs > nowMs)
  }

  #tasksOfSlot(task: Task): Task[] {
    return this.#components.store.find('tasks', 'slot', slotKey(task))
  }
}

/** Uses the service's name, so that the lock outlasts removing and recreating the service. */
function lockName({ serviceName, slot }: Task): string {
  return `${serviceName}/${slot}`
}

function waitMs({ durationMs }: TaskContract): number {
  return durationMs * (1 + DRIFT_FRACTION) + MARGIN_MS
}

function stopGraceMs({ spec }: Task): number {
  return (withTemplateDefaults(spec).ContainerSpec.StopGracePeriod ?? 0) / NS_PER_MS
}

function refuse(reason: string): LeaseAnswer {
  return { type: 'refused', reason }
}
