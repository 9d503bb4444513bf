/**
 * What a leader remembers besides the store: when it saw things happen, on its monotonic clock.
 * Lost with leadership; a new leader counts delays and graces from its own beginning, so it acts
 * later than the old one would have, never sooner. What it remembers goes with the tasks and nodes
 * that it is about; failures go when they no longer count.
 */
import { parseIpv4 } from '../base/ipv4.ts'
import { isTerminal } from '../store/tables/tasks.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'
import { isUnassigned } from './plan.ts'

/** How long a failure counts against a node: 5 minutes (swarmkit `nodeinfo.go`). */
export const FAILURE_WINDOW_MS = 5 * 60 * 1000

/** Failures remembered for one service on one node; more change nothing. */
const FAILURES_KEPT_MAX = 50

/** Times and counts of one leadership. */
export class Observations {
  readonly beganMs: number
  /** Task id → when it was seen to have ended. */
  readonly #ended = new Map<string, number>()
  /** Task id → when it was first seen running, or later with other configs. */
  readonly #running = new Map<string, number>()
  /** Task id → when it was first seen at all. */
  readonly #known = new Map<string, number>()
  /** Tasks that had ended before this leader began. */
  readonly #inherited = new Set<string>()
  /** Tasks that wait for a node. */
  readonly #pending = new Set<string>()
  /** `<node>/<service>/<spec version>` → when tasks failed there; the latest key last. */
  readonly #failures = new Map<string, number[]>()
  /** Node id → address given last there. */
  readonly #lastAddress = new Map<string, string>()

  constructor(beganMs: number) {
    this.beganMs = beganMs
  }

  /** How many things are remembered. */
  get size(): number {
    const tasks = this.#known.size + this.#ended.size + this.#running.size
    const marks = this.#inherited.size + this.#pending.size
    return tasks + marks + this.#failures.size + this.#lastAddress.size
  }

  /** Takes in all tasks there are, and forgets others. */
  begin(store: StoreView): void {
    for (const id of this.#known.keys()) {
      if (store.get('tasks', id) === undefined) this.#forget(id)
    }
    for (const task of store.list('tasks')) {
      if (isTerminal(task.status.state)) this.#inherited.add(task.id)
      this.onTask(undefined, task, this.beganMs)
    }
  }

  /** Takes in one committed change of a task. */
  onTask(before: Task | undefined, after: Task | undefined, nowMs: number): void {
    if (after === undefined) {
      if (before !== undefined) this.#forget(before.id)
      return
    }
    const { id } = after
    if (!this.#known.has(id)) this.#known.set(id, nowMs)
    if (isUnassigned(after)) this.#pending.add(id)
    else this.#pending.delete(id)
    const isNew = !this.#running.has(id) || hasOtherConfigs(before, after)
    if (after.status.state === 'running' && isNew) this.#running.set(id, nowMs)
    if (isTerminal(after.status.state) && !this.#ended.has(id)) {
      this.#ended.set(id, nowMs)
      if (!this.#inherited.has(id)) this.#noteFailure(after, nowMs)
    }
  }

  endedMs(taskId: string): number {
    return this.#ended.get(taskId) ?? this.beganMs
  }

  knownMs(taskId: string): number {
    return this.#known.get(taskId) ?? this.beganMs
  }

  runningMs(taskId: string): number | undefined {
    return this.#running.get(taskId)
  }

  wasInherited(taskId: string): boolean {
    return this.#inherited.has(taskId)
  }

  pendingIds(): readonly string[] {
    return [...this.#pending].toSorted()
  }

  /** Failures of this service version on that node in the last five minutes. */
  recentFailures(nodeId: string, task: Task, nowMs: number): number {
    if (this.#failures.size === 0) return 0
    const times = this.#failures.get(failureKey(nodeId, task)) ?? []
    return times.filter((time) => nowMs - time < FAILURE_WINDOW_MS).length
  }

  lastAddress(nodeId: string): string | undefined {
    return this.#lastAddress.get(nodeId)
  }

  noteAddress(nodeId: string, address: string): void {
    this.#lastAddress.set(nodeId, address)
  }

  forgetNode(nodeId: string): void {
    this.#lastAddress.delete(nodeId)
  }

  /**
   * Lets the address of a task rest that is gone from the store. If its node was down it may still
   * run when that returns, until the node has stopped it.
   */
  restAddress({ address, nodeId, status }: Task): void {
    if (address === undefined || isTerminal(status.state)) return
    const last = parseIpv4(this.#lastAddress.get(nodeId) ?? '') ?? 0
    if ((parseIpv4(address) ?? 0) > last) this.noteAddress(nodeId, address)
  }

  #noteFailure(task: Task, nowMs: number): void {
    if (task.status.state !== 'failed' && task.status.state !== 'rejected') return
    const key = failureKey(task.nodeId, task)
    const times = this.#failures.get(key) ?? []
    const recent = times.filter((time) => nowMs - time < FAILURE_WINDOW_MS)
    this.#failures.delete(key)
    this.#failures.set(key, [...recent, nowMs].slice(-FAILURES_KEPT_MAX))
    this.#forgetOldFailures(nowMs)
  }

  #forgetOldFailures(nowMs: number): void {
    for (const [key, times] of this.#failures) {
      if (nowMs - (times.at(-1) ?? 0) < FAILURE_WINDOW_MS) return
      this.#failures.delete(key)
    }
  }

  #forget(taskId: string): void {
    this.#ended.delete(taskId)
    this.#running.delete(taskId)
    this.#known.delete(taskId)
    this.#inherited.delete(taskId)
    this.#pending.delete(taskId)
  }
}

/** Whether it was told to take other configs, or has said what became of that. */
function hasOtherConfigs(before: Task | undefined, after: Task): boolean {
  if (before === undefined || after.reload === undefined) return false
  const isAsked = before.reload?.specVersion !== after.reload.specVersion
  return isAsked || before.status.reload?.specVersion !== after.status.reload?.specVersion
}

function failureKey(nodeId: string, task: Task): string {
  return `${nodeId}/${task.serviceId}/${task.specVersion}`
}
