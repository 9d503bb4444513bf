/**
 * Runs the real planner on a copy of the store, with a virtual clock and ideal nodes: a node that
 * is ready starts and stops its tasks without any delay, and any other node stays silent. Every
 * copy of a volume succeeds, unless its destination would reject the task, and every recorded copy
 * is intact.
 * Time passes only when nothing else can happen, so delays and monitoring periods cost nothing.
 */
import type { Clock } from '../../base/clock.ts'
import type { Random } from '../../base/random.ts'
import { hasTakenOver, pairReportOf } from '../../store/specs/standby.ts'
import { isTakingOver } from '../../store/specs/task-handover.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { compareTaskStates, isTerminal, type TaskStandby } from '../../store/tables/tasks.ts'
import type { Task, TaskState, TaskStatus } from '../../store/tables/tasks.ts'
import { isUnchangedCopy } from '../../store/tables/volumes.ts'
import { TRANSACTION_ACTIONS_MAX, type Action } from '../../store/transactions/transaction.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { isReady, isUp } from '../model/node-condition.ts'
import type { FailureCounts } from '../plan/observations.ts'
import { isReloading } from '../state/config-reload.ts'
import { isJob, iterationOf } from '../model/service-mode.ts'
import { isTrying } from '../state/pair-state.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'
import { Planner } from '../planner/planner.ts'
import type { TaskQuery } from '../transfers/interfaces.ts'
import { writeRecords } from '../volumes/copy-records.ts'
import { assumedVersion } from '../volumes/lagging-reports.ts'
import {
  moveAfterFailure,
  readySteps,
  recordsAfterStep,
  rejectedTask,
  type MoveStep,
} from '../volumes/move-steps.ts'
import type { ForkedStore } from './forked-store.ts'

/** Returns the reason why a node would reject a task, as far as the store tells. */
export type RejectionOracle = (store: StoreView, query: TaskQuery) => string | undefined

export interface Components {
  readonly clock: Pick<Clock, 'monotonicMs' | 'wallMs'>
  readonly random: Random
  readonly rejection?: RejectionOracle
}

export class Simulation {
  readonly store: ForkedStore
  /** The IDs of the services whose record or tasks have changed. */
  readonly changedServices = new Set<string>()
  readonly #planner: Planner
  /** The IDs of the tasks on which their node may have to act. */
  readonly #unreported = new Set<string>()
  /**
   * The IDs of the jobs that started a run during the simulation. Only their tasks complete,
   * because nothing says when a task that is already running will end.
   */
  readonly #startedJobs = new Set<string>()
  readonly #rejection: RejectionOracle | undefined
  readonly #wallMs: number
  #nowMs: number

  constructor(
    store: ForkedStore,
    { clock, random, rejection }: Components,
    failures: FailureCounts,
  ) {
    this.#rejection = rejection
    this.store = store
    this.#nowMs = clock.monotonicMs()
    this.#wallMs = clock.wallMs()
    const virtualClock = { monotonicMs: () => this.#nowMs, wallMs: () => clock.wallMs() }
    const reachability = {
      lastReachableMs: (nodeId: string) => (isReady(store, nodeId) ? this.#nowMs : undefined),
    }
    const components = { store, clock: virtualClock, random, reachability }
    this.#reportExactly()
    this.#planner = new Planner(components, { nodeId: '' })
    this.#planner.observations.adoptFailures(failures, this.#nowMs)
    for (const task of store.list('tasks')) this.#noteTask(task)
    store.onCommit((commit) => {
      if (commit.type === 'changes') for (const change of commit.changes) this.#onChange(change)
    })
  }

  /** Applies one planning pass. Returns false if the planner had nothing to do. */
  maybePlan(): boolean {
    if (!this.#planner.hasWork) return false
    this.#plan()
    return true
  }

  /** Takes one step of the leader, the nodes or the clock. Returns false once all are at rest. */
  maybeAdvance(): boolean {
    if (this.maybePlan() || this.#maybeReport() || this.#maybeCopyVolumes()) return true
    const { nextWakeMs } = this.#planner
    if (nextWakeMs === Infinity) return false
    this.#nowMs = Math.max(this.#nowMs, nextWakeMs)
    this.#plan()
    return true
  }

  /** The nodes of a pair would answer if the request ended it, and its primary would be ahead. */
  #reportExactly(): void {
    for (const report of this.store.list('volumes')) {
      const { meta, isLagging, ...fields } = report
      if (isLagging !== true || !isUp(this.store, report.nodeId)) continue
      // The copy must predate those of the simulated moves.
      const time = isUnchangedCopy(report) && { takenMs: this.#wallMs - 1 }
      const object = { ...fields, ...time, version: assumedVersion(report) }
      this.store.write([{ type: 'update', table: 'volumes', object, version: meta.version }])
    }
  }

  #plan(): void {
    const { actions } = this.#planner.plan()
    if (actions.length > 0) this.store.write(actions)
  }

  #maybeReport(): boolean {
    const actions: Action[] = []
    for (const id of this.#unreported) {
      if (actions.length === TRANSACTION_ACTIONS_MAX) break
      const task = this.store.get('tasks', id)
      // After a handover, the leader sees the old task stop before its successor runs.
      const old = task && isTakingOver(task) && this.store.get('tasks', task.predecessor ?? '')
      if (old && !shouldRun(old) && this.#nextStatus(old)) continue
      this.#unreported.delete(id)
      const status = task && this.#nextStatus(task)
      if (task && status) actions.push({ type: 'observeTask', id, nodeId: task.nodeId, status })
    }
    if (actions.length > 0) this.store.write(actions)
    return actions.length > 0
  }

  #maybeCopyVolumes(): boolean {
    const { store } = this
    const [actions] = this.#planner.movingNodeIds
      .values()
      .flatMap((id) => readySteps(store, id))
      .map((step) => writeRecords(store, this.#recordsAfter(step)))
      .filter(({ length }) => length > 0)
    if (actions !== undefined) store.write(actions)
    return actions !== undefined
  }

  #recordsAfter(step: MoveStep): SlotVolumes[] {
    const { store } = this
    const { records, toNodeId: nodeId } = step
    const [reason] = records.flatMap(({ serviceId, slot }) => {
      return this.#rejection?.(store, { nodeId, serviceId, slot }) ?? []
    })
    if (reason === undefined || step.phase === 'checking')
      return recordsAfterStep(store, step, { takenMs: this.#wallMs, keptAs: [] })
    const cause = rejectedTask(store, nodeId, reason)
    return records.map((record) => {
      return { ...record, move: moveAfterFailure(record.move ?? step, cause) }
    })
  }

  /** Returns the status that the task's node reports next, if any. */
  #nextStatus(task: Task): TaskStatus | undefined {
    const { status, desiredState, reload } = task
    if (isUnassigned(task) || isTerminal(status.state) || !isReady(this.store, task.nodeId))
      return undefined
    const report = (state: TaskState): TaskStatus => ({ ...status, state, message: state })
    if (!shouldRun(task)) return report('shutdown')
    if (task.standby !== undefined) return this.#standbyStatus(task, task.standby)
    if (desiredState !== 'running') {
      return compareTaskStates(status.state, 'ready') < 0 ? report('ready') : undefined
    }
    if (status.state !== 'running') return report('running')
    if (reload && isReloading(task))
      return { ...status, reload: { specVersion: reload.specVersion } }
    return this.#startedJobs.has(task.serviceId) ? report('complete') : undefined
  }

  /** A standby that is ready takes over on request or from a silent node. Any other one waits. */
  #standbyStatus(
    task: Task,
    { pairId: id, partnerNodeId, turn, isRequested }: TaskStandby,
  ): TaskStatus | undefined {
    const { status } = task
    const isAble = isTrying(task) || pairReportOf(task, id)?.isReady === true
    if (!isAble || hasTakenOver(task)) return undefined
    if (!isRequested && isReady(this.store, partnerNodeId))
      return status.state === 'running' ? { ...status, state: 'shutdown' } : undefined
    return { ...status, state: 'running', pair: { id, turn: turn + 1, isReady: false } }
  }

  #onChange(change: Change): void {
    if (change.table === 'tasks') {
      this.changedServices.add((change.after ?? change.before)?.serviceId ?? '')
      if (change.after !== undefined) this.#noteTask(change.after)
    } else if (change.table === 'nodes') {
      for (const task of this.#planner.indexes.standbysByPartner.members(change.id))
        this.#noteTask(task)
    } else if (change.table === 'services') {
      const { id, before, after } = change
      this.changedServices.add(id)
      if (after === undefined || !isJob(after.spec)) return
      if (before === undefined || iterationOf(before) !== iterationOf(after))
        this.#startedJobs.add(id)
    }
  }

  #noteTask(task: Task): void {
    if (this.#nextStatus(task) !== undefined) this.#unreported.add(task.id)
  }
}
