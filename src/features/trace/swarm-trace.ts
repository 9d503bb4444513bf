/**
 * One trace, as the manager that received the request runs it. It follows every node that has a
 * task of the target, and merges their reports in order of arrival. A node that fails is named once
 * and retried, and never holds up the others.
 *
 * A container can start sooner than a probe can be attached. The trace of a service therefore also
 * follows standby nodes, which have none of its tasks yet. Their failures are reported only once
 * they have one.
 */
import type { NodeName, TraceRecord, TraceTarget } from './api-types.ts'
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { LogMerge } from '../../logs/log-merge.ts'
import { affectsTarget } from '../../logs/log-targets.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { TraceControl } from './node-tracer.ts'
import { isStarted } from './task-selection.ts'
import type { Report } from './trace-protocol.ts'

/** If more nodes than this could take a task, each is followed only once it has one. */
const STANDBY_NODES_MAX = 32

const RETRY_MS = 1000

export interface SwarmTraceComponents {
  readonly store: StoreView
  readonly clock: Clock
  readonly openNode: (nodeId: string, control: TraceControl) => AsyncIterable<Report>
}

/** Why a node is not being traced. */
interface Failure {
  readonly reason: string
  /** Whether retrying is pointless. */
  readonly isPermanent: boolean
}

const UNREACHABLE: Failure = {
  reason: 'it is unreachable; tracing resumes when it returns',
  isPermanent: false,
}

export class SwarmTrace {
  readonly #components: SwarmTraceComponents
  readonly #target: TraceTarget
  readonly #serviceName: string
  readonly #merge = new LogMerge<TraceRecord>()
  readonly #cancel = new AbortController()
  readonly #finish = new AbortController()
  readonly #control: TraceControl
  readonly #followedNodeIds = new Set<string>()
  /** The IDs of the nodes and tasks that cannot be traced, until a first task is attached. */
  #untraceableIds: Set<string> | undefined = new Set()

  constructor(components: SwarmTraceComponents, target: TraceTarget, signal: AbortSignal) {
    const { store } = components
    this.#components = components
    this.#target = target
    this.#serviceName =
      ('taskId' in target
        ? store.get('tasks', target.taskId)?.serviceName
        : store.get('services', target.serviceId)?.spec.Name) ?? ''
    this.#control = {
      signal: AbortSignal.any([signal, this.#cancel.signal]),
      finish: this.#finish.signal,
    }
  }

  /** @yields records as described by `MemberTracer.trace` */
  async *run(): AsyncGenerator<TraceRecord> {
    const { signal } = this.#control
    if (!this.#liveTasks().some(isStarted)) yield { Type: 'waiting' }
    signal.throwIfAborted()
    signal.addEventListener('abort', () => this.#merge.fail(signal.reason), { once: true })
    const unsubscribe = this.#components.store.onCommit((commit) => {
      if (affectsTarget(commit, this.#target, this.#components.store)) this.#update()
    })
    try {
      for (const nodeId of this.#standbyNodeIds()) this.#addNode(nodeId)
      this.#update()
      for await (const records of this.#merge.read()) yield* records
    } finally {
      unsubscribe()
      this.#cancel.abort(new SwarmError('ABORTED', 'trace: the client disconnected'))
      await this.#merge.waitForSources()
    }
  }

  #update(): void {
    const target = this.#target
    const tasks = this.#liveTasks()
    const isOver =
      'taskId' in target
        ? tasks.length === 0
        : this.#components.store.get('services', target.serviceId) === undefined
    if (isOver) {
      this.#finish.abort()
      this.#merge.seal()
      return
    }
    for (const { nodeId } of tasks) if (nodeId !== '') this.#addNode(nodeId)
  }

  #liveTasks(): readonly Task[] {
    const { store } = this.#components
    const target = this.#target
    const tasks =
      'taskId' in target
        ? [store.get('tasks', target.taskId)].filter((task) => task !== undefined)
        : store.find('tasks', 'serviceId', target.serviceId)
    return tasks.filter(({ status }) => !isTerminal(status.state))
  }

  #standbyNodeIds(): readonly string[] {
    if ('taskId' in this.#target) return []
    const nodes = this.#components.store
      .list('nodes')
      .filter(({ spec, status }) => status.state === 'ready' && spec.Availability === 'active')
    return nodes.length <= STANDBY_NODES_MAX ? nodes.map(({ id }) => id) : []
  }

  #addNode(nodeId: string): void {
    if (this.#followedNodeIds.has(nodeId)) return
    this.#followedNodeIds.add(nodeId)
    this.#merge.add(oneByOne(this.#follow(nodeId)))
  }

  async *#follow(NodeID: string): AsyncGenerator<TraceRecord> {
    const { store, clock } = this.#components
    const { signal, finish } = this.#control
    const node = { NodeID, Node: store.get('nodes', NodeID)?.description.hostname ?? NodeID }
    let failure: Failure | undefined
    let reportedReason: string | undefined
    while (!finish.aborted && store.get('nodes', NodeID) !== undefined) {
      if (failure?.isPermanent !== true) {
        failure = yield* this.#read(node, () => (reportedReason = undefined))
      }
      if (failure === undefined) return
      const hasTask = this.#liveTasks().some(({ nodeId }) => nodeId === NodeID)
      if (hasTask && failure.reason !== reportedReason) {
        reportedReason = failure.reason
        yield { Type: 'unavailable', ...node, Reason: failure.reason }
        if (failure.isPermanent) this.#onUntraceable(NodeID)
      }
      await delay(clock, RETRY_MS, signal)
    }
  }

  // Reads one stream from a node. Returns undefined if it ended because the trace is finishing.
  async *#read(
    node: NodeName,
    onReady: () => void,
  ): AsyncGenerator<TraceRecord, Failure | undefined> {
    try {
      for await (const report of this.#components.openNode(node.NodeID, this.#control)) {
        yield this.#toRecord(report, node)
        if (report.Type === 'ready') onReady()
        if (report.Type === 'attached') this.#untraceableIds = undefined
        if (report.Type === 'untraceable') this.#onUntraceable(report.TaskID)
      }
      return this.#finish.signal.aborted ? undefined : UNREACHABLE
    } catch (error) {
      if (this.#control.signal.aborted || !isSwarmError(error)) throw error
      return describeFailure(error)
    }
  }

  /** Adds the names from this manager's replica, so a node cannot pass itself off as another. */
  #toRecord(report: Report, node: NodeName): TraceRecord {
    if (!('TaskID' in report)) return { ...report, ...node }
    const slot = report.Slot > 0 ? report.Slot : node.NodeID
    return { ...report, Task: `${this.#serviceName}.${slot}.${report.TaskID}`, ...node }
  }

  /** Ends a trace that would never show anything. */
  #onUntraceable(taskOrNodeId: string): void {
    const ids = this.#untraceableIds?.add(taskOrNodeId)
    if (ids === undefined) return
    if (!this.#liveTasks().every(({ id, nodeId }) => ids.has(id) || ids.has(nodeId))) return
    const subject =
      'taskId' in this.#target ? 'this task cannot' : "none of this service's tasks can"
    this.#merge.fail(new SwarmError('FAILED_PRECONDITION', `${subject} be traced`))
  }
}

function describeFailure(error: SwarmError): Failure {
  if (error.code === 'UNIMPLEMENTED') {
    return { reason: 'its release of Skein cannot trace; upgrade it', isPermanent: true }
  }
  if (['UNAVAILABLE', 'TIMED_OUT', 'SHUTTING_DOWN'].includes(error.code)) return UNREACHABLE
  return { reason: errorText(error), isPermanent: error.code === 'FAILED_PRECONDITION' }
}

async function* oneByOne(records: AsyncIterable<TraceRecord>): AsyncGenerator<TraceRecord[]> {
  for await (const record of records) yield [record]
}
