/**
 * The leader's in-memory state: the monotonic times at which it observed events. This state is lost
 * when leadership changes. A new leader counts delays and grace periods from its own start, so it
 * may act later than its predecessor would have, but never sooner. Entries are deleted with their
 * task or node, and failures are deleted when they expire.
 */
import { parseIpv4 } from '../../base/ipv4.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, lacksData, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { slotKeyOf } from '../model/slot-index.ts'
import {
  isStandby,
  isUnassigned,
  shouldRun,
  withoutStandbys,
  hasFailed,
} from '../model/task-state.ts'
import { NodeStability } from './node-stability.ts'
import { SlotFailures } from './slot-failures.ts'
import { shouldRestart } from '../../store/specs/restart-policy.ts'

/** How long a failure counts against a node: 5 minutes (swarmkit `nodeinfo.go`). */
export const FAILURE_WINDOW_MS = 5 * 60 * 1000

/**
 * Maximum number of failures recorded for one service on one node. More would make no difference.
 */
const FAILURES_KEPT_MAX = 50

/** The addresses after a node's newest task may have belonged to tasks that were just removed. */
const ADDRESS_GAP = 16

/** The number of recent failures for each `<node>/<service>/<spec version>` that has any. */
export type FailureCounts = readonly (readonly [key: string, count: number])[]

/** Times and counts observed during one leadership term. */
export class Observations {
  readonly startedMs: number
  readonly nodeStability: NodeStability
  readonly slotFailures = new SlotFailures()
  /** Task ID → when the task was first seen in a terminal state. */
  readonly #endedAtMs = new Map<string, number>()
  /** Task ID → when the task was first seen running. Reset when its configs are reloaded. */
  readonly #runningSinceMs = new Map<string, number>()
  /** Task ID → since when the task is waiting for a node, a predecessor or its data. */
  readonly #firstSeenAtMs = new Map<string, number>()
  /** Tasks that had finished before this leader started, or before their update was resumed. */
  readonly #excused = new Set<string>()
  /**
   * `<node>/<service>/<spec version>` → failure times. Keys are ordered by most recent failure,
   * oldest first.
   */
  readonly #failures = new Map<string, number[]>()
  /** Node ID → the address most recently assigned on that node. */
  readonly #lastAddress = new Map<string, number>()

  /** Node ID → when the node last became ready or down, or its pairs were otherwise disturbed. */
  readonly #nodeStateSinceMs = new Map<string, number>()
  /** Service ID → since when all of its canaries have been running. */
  readonly #canaryWaitSinceMs = new Map<string, number>()

  constructor(startedMs: number) {
    this.startedMs = startedMs
    this.nodeStability = new NodeStability(startedMs)
  }

  /** Total number of entries. */
  get size(): number {
    const tasks = this.#firstSeenAtMs.size + this.#endedAtMs.size + this.#runningSinceMs.size
    return tasks + this.#excused.size + this.#failures.size + this.#lastAddress.size
  }

  /** Records every task in the store and forgets all others. */
  syncWithStore(store: StoreView): void {
    for (const times of [this.#firstSeenAtMs, this.#runningSinceMs, this.#endedAtMs]) {
      for (const id of times.keys()) if (store.get('tasks', id) === undefined) this.#forget(id)
    }
    for (const task of store.list('tasks')) {
      if (isTerminal(task.status.state)) this.#excused.add(task.id)
      this.onTask(undefined, task, this.startedMs)
    }
    for (const service of store.list('services'))
      this.onService(service.id, service, this.startedMs)
    this.#resumeAddresses(store)
  }

  /**
   * Continues each node's rotation of addresses some way after its newest task. Starting again
   * at the lowest would reuse addresses to which a node that is cut off still sends connections.
   */
  #resumeAddresses(store: StoreView): void {
    const assigned = store.list('tasks').flatMap(({ address = '', nodeId, meta, restartDelay }) => {
      const number = parseIpv4(address)
      // A task that its node has restarted has its predecessor's address.
      const isChosen = number !== undefined && restartDelay === undefined
      return isChosen ? { nodeId, number, version: meta.createdVersion } : []
    })
    const inOrder = assigned.toSorted((a, b) => a.version - b.version || a.number - b.number)
    for (const { nodeId, number } of inOrder) this.recordAddress(nodeId, number + ADDRESS_GAP)
  }

  /** Records one committed change to a task. */
  onTask(before: Task | undefined, after: Task | undefined, nowMs: number): void {
    if (after === undefined) {
      if (before !== undefined) this.#forget(before.id)
      return
    }
    const { id } = after
    if (hasLostReadiness(before, after)) this.restartNodeWait(after.nodeId, nowMs)
    if (isWaiting(after) && !this.#firstSeenAtMs.has(id)) this.#firstSeenAtMs.set(id, nowMs)
    if (beginsToWait(before, after)) this.#firstSeenAtMs.set(id, nowMs)
    if (after.status.state === 'running') {
      const isNew = !this.#runningSinceMs.has(id) || hasReloadChanged(before, after)
      if (isNew) this.#runningSinceMs.set(id, nowMs)
    } else if (isTerminal(after.status.state) && !this.#endedAtMs.has(id)) {
      this.#endedAtMs.set(id, nowMs)
      if (!this.#excused.has(id)) this.#recordFailure(after, nowMs)
    }
  }

  onNode(before: Node | undefined, after: Node | undefined, nowMs: number): void {
    this.nodeStability.onNode(before, after, nowMs)
    if (after !== undefined && before?.status.state !== after.status.state)
      this.restartNodeWait(after.id, nowMs)
  }

  onService(id: string, service: Service | undefined, nowMs: number): void {
    if (service?.canary?.state !== 'waiting') this.#canaryWaitSinceMs.delete(id)
    else if (!this.#canaryWaitSinceMs.has(id)) this.#canaryWaitSinceMs.set(id, nowMs)
  }

  /** Returns infinity unless the service's canaries are waiting. */
  canaryWaitSinceMs(serviceId: string): number {
    return this.#canaryWaitSinceMs.get(serviceId) ?? Infinity
  }

  restartNodeWait(nodeId: string, nowMs: number): void {
    this.#nodeStateSinceMs.set(nodeId, nowMs)
  }

  nodeStateSinceMs(nodeId: string): number {
    return this.#nodeStateSinceMs.get(nodeId) ?? this.startedMs
  }

  endedAtMs(taskId: string): number {
    return this.#endedAtMs.get(taskId) ?? this.startedMs
  }

  firstSeenMs(taskId: string): number {
    return this.#firstSeenAtMs.get(taskId) ?? this.startedMs
  }

  runningSinceMs(taskId: string): number | undefined {
    return this.#runningSinceMs.get(taskId)
  }

  /** Returns when the monitoring period of a running task began. */
  monitoredSinceMs(taskId: string): number {
    return this.#runningSinceMs.get(taskId) ?? this.startedMs
  }

  /** Whether a task that has ended never ran, or did not outlast the monitoring period. */
  hasEndedEarly(taskId: string, monitorMs: number): boolean {
    return this.endedAtMs(taskId) - (this.#runningSinceMs.get(taskId) ?? Infinity) <= monitorMs
  }

  /**
   * Keeps the failures that paused an update from pausing it again when it is resumed. A failure
   * still counts if its slot has no other task, and will get none.
   */
  excuseFailures(tasks: readonly Task[]): void {
    const active = withoutStandbys(tasks).filter(
      (task) => shouldRun(task) && (!isTerminal(task.status.state) || shouldRestart(task)),
    )
    const slotKeys = new Set(active.map(slotKeyOf))
    for (const task of tasks)
      if (isTerminal(task.status.state) && slotKeys.has(slotKeyOf(task))) this.#excused.add(task.id)
  }

  isExcused(taskId: string): boolean {
    return this.#excused.has(taskId)
  }

  /** Counts the failures of this service version on the node in the last five minutes. */
  recentFailures(nodeId: string, task: Task, nowMs: number): number {
    if (this.#failures.size === 0) return 0
    return recentTimes(this.#failures.get(failureKey(nodeId, task)), nowMs).length
  }

  failureCounts(nowMs: number): FailureCounts {
    this.#forgetOldFailures(nowMs)
    return [...this.#failures].map(([key, times]) => [key, recentTimes(times, nowMs).length])
  }

  /** Copies the leader's failure counts, in order to predict its decisions at `nowMs`. */
  adoptFailures(counts: FailureCounts, nowMs: number): void {
    for (const [key, count] of counts) {
      const length = Math.min(count, FAILURES_KEPT_MAX)
      this.#failures.set(key, Array<number>(length).fill(nowMs))
    }
  }

  lastAddress(nodeId: string): number | undefined {
    return this.#lastAddress.get(nodeId)
  }

  recordAddress(nodeId: string, address: number): void {
    this.#lastAddress.set(nodeId, address)
  }

  forgetNode(nodeId: string): void {
    this.#lastAddress.delete(nodeId)
    this.#nodeStateSinceMs.delete(nodeId)
  }

  /**
   * Delays reuse of a deleted task's address. If the task's node was down, the task may still be
   * running when the node returns, until the agent stops it.
   */
  delayAddressReuse({ address, nodeId, status }: Task): void {
    const number = parseIpv4(address ?? '')
    if (number === undefined || isTerminal(status.state)) return
    if (number > (this.#lastAddress.get(nodeId) ?? 0)) this.recordAddress(nodeId, number)
  }

  #recordFailure(task: Task, nowMs: number): void {
    if (!hasFailed(task)) return
    this.slotFailures.record(task, nowMs)
    if (task.status.state === 'rejected' && this.slotFailures.backoffMs(task) > 0)
      this.#renewFailures(task, nowMs)
    const key = failureKey(task.nodeId, task)
    this.#setFailures(key, [...recentTimes(this.#failures.get(key), nowMs), nowMs])
    this.#forgetOldFailures(nowMs)
  }

  /**
   * During a backoff, too few rejections fit into the window to move a slot off a broken node.
   * A count at the maximum expires, or all nodes would end up equal, and only one would be tried.
   */
  #renewFailures(task: Task, nowMs: number): void {
    const suffix = failureKey('', task)
    const renewed = [...this.#failures].filter(
      ([key, times]) => key.endsWith(suffix) && times.length < FAILURES_KEPT_MAX,
    )
    for (const [key, times] of renewed)
      this.#setFailures(key, recentTimes(times, nowMs).fill(nowMs))
  }

  /** Keeps the map in the order of the latest failures. */
  #setFailures(key: string, times: readonly number[]): void {
    this.#failures.delete(key)
    if (times.length > 0) this.#failures.set(key, times.slice(-FAILURES_KEPT_MAX))
  }

  #forgetOldFailures(nowMs: number): void {
    for (const [key, times] of this.#failures) {
      if (nowMs - (times.at(-1) ?? 0) < FAILURE_WINDOW_MS) return
      this.#failures.delete(key)
    }
  }

  #forget(taskId: string): void {
    this.#endedAtMs.delete(taskId)
    this.#runningSinceMs.delete(taskId)
    this.#firstSeenAtMs.delete(taskId)
    this.#excused.delete(taskId)
  }
}

function recentTimes(times: readonly number[] | undefined, nowMs: number): number[] {
  return (times ?? []).filter((time) => nowMs - time < FAILURE_WINDOW_MS)
}

function isWaiting(task: Task): boolean {
  if (isStandby(task)) return task.status.state === 'assigned'
  return task.desiredState === 'ready' || isUnassigned(task)
}

/** Whether the task has just begun to wait for its data, or for its predecessor to stop. */
function beginsToWait(before: Task | undefined, after: Task): boolean {
  if (lacksData(after)) return !(before && lacksData(before))
  const isPrepared = after.desiredState === 'ready' && after.status.state === 'ready'
  return isPrepared && before?.status.state !== 'ready'
}

/**
 * This happens briefly when a standby's daemon restarts, which is too quick to mark its node down.
 */
function hasLostReadiness(before: Task | undefined, { status }: Task): boolean {
  return before?.status.pair?.isReady === true && status.state === 'ready' && !status.pair?.isReady
}

/** Whether a config reload was just requested, or the task just reported the result of one. */
function hasReloadChanged(before: Task | undefined, after: Task): boolean {
  if (before === undefined || after.reload === undefined) return false
  const isRequested = before.reload?.specVersion !== after.reload.specVersion
  return isRequested || before.status.reload?.specVersion !== after.status.reload?.specVersion
}

function failureKey(nodeId: string, task: Task): string {
  return `${nodeId}/${task.serviceId}/${task.specVersion}`
}
