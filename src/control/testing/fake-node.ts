/**
 * A fake node that works without the leader. It has its own view of its tasks, which may be stale.
 * It restarts them, keeps their contracts, takes part in pairs, and queues its reports.
 */
import { isDeepStrictEqual } from 'node:util'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { features } from '../../store/features.ts'
import { buildSuccessor, shouldRestart } from '../../store/specs/restart-policy.ts'
import { pairDefinedBy, partnerOf } from '../../store/specs/standby.ts'
import { delaysHandover, isTakingOver } from '../../store/specs/task-handover.ts'
import { isTerminal, slotKey } from '../../store/tables/tasks.ts'
import type { PairReport, Task, TaskState, TaskStatus } from '../../store/tables/tasks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { hasStopped } from '../model/node-condition.ts'
import { isTrying } from '../state/pair-state.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'
import { FakePairSide } from './fake-pair-side.ts'
import type { FakeSwarm } from './fake-swarm.ts'
import type { FakeVolumes } from './fake-volumes.ts'

const RESTART_DELAY_MS = 5_000

const STOPPING_VERDICTS = new Set(['stand-by', 'yield'])

const NEXT_STATE: Partial<Record<TaskState, TaskState>> = {
  assigned: 'preparing',
  preparing: 'ready',
  starting: 'running',
}

/** The state in which a task with each behaviour ends, and the state that it then reports. */
const ENDINGS: Record<string, readonly [TaskState, TaskState] | undefined> = {
  reject: ['preparing', 'rejected'],
  fail: ['starting', 'failed'],
  complete: ['running', 'complete'],
}

export class FakeNode {
  readonly id: string
  /** The reports that have yet to reach the leader, oldest first. */
  readonly reports: Action[] = []
  /** By slot key. */
  readonly sides = new Map<string, FakePairSide>()
  /** While set, it rejects every new task, or fails every start. */
  defect: 'reject' | 'fail' | undefined
  /** Added to its reports about its pairs. */
  reportFields: Partial<PairReport> = {}
  /** Called when a task has opened its volumes, and before it writes to them. */
  onStart: ((task: Task) => void) | undefined
  readonly #swarm: FakeSwarm
  readonly #volumes: FakeVolumes
  /** The tasks that have not ended. */
  readonly #tasks = new Map<string, Task>()
  readonly #endedIds = new Set<string>()
  /** Task ID → the predecessor of a local successor that the replica does not have yet. */
  readonly #unconfirmed = new Map<string, string>()
  /** Task ID → when a task that this node has restarted may start. */
  readonly #restartAtMs = new Map<string, number>()
  #replicaIndex = 0

  constructor(id: string, swarm: FakeSwarm, volumes: FakeVolumes) {
    this.id = id
    this.#swarm = swarm
    this.#volumes = volumes
  }

  /** The tasks that have a container. */
  get started(): Task[] {
    return [...this.#tasks.values()].filter(isTrying)
  }

  /** Returns its tasks in a slot that have not ended. */
  tasksIn(key: string): Task[] {
    return [...this.#tasks.values()].filter((task) => slotKey(task) === key)
  }

  /** Brings its replica up to date. */
  sync(): void {
    const { store } = this.#swarm
    if (this.#replicaIndex === store.index) return
    this.#replicaIndex = store.index
    for (const task of store.find('tasks', 'nodeId', this.id)) {
      this.#unconfirmed.delete(task.id)
      const { status } = this.#tasks.get(task.id) ?? task
      if (!this.#endedIds.has(task.id) && !isUnassigned(task) && !isTerminal(status.state))
        this.#tasks.set(task.id, { ...task, status })
    }
    for (const task of this.#tasks.values())
      if (!this.isWanted(task.id)) this.#report(task, 'shutdown')
    this.#syncPairs()
  }

  /** Whether the leader wants the task, or the one from which this node has derived it. */
  isWanted(taskId: string): boolean {
    const stored = this.#swarm.store.get('tasks', taskId)
    const predecessor = this.#unconfirmed.get(taskId)
    return stored ? shouldRun(stored) : predecessor !== undefined && this.isWanted(predecessor)
  }

  /** Reports the end of a task, which gives up its lease, and then restarts it if it should. */
  endTask(task: Task, state: TaskState): void {
    if (state === 'failed' || state === 'rejected') this.#sideOf(task)?.withdraw()
    this.#report(task, state)
    const isLeftToLeader = state === 'rejected' || this.#swarm.withoutRestarts.has(this.id)
    if (!isLeftToLeader && shouldRestart({ ...task, status: this.#status(task, state) }))
      this.restartTask(task, state)
  }

  endTasks(state: 'shutdown' | 'failed'): void {
    for (const task of this.started) {
      this.#swarm.holders.release(task)
      this.restartTask(task, state)
    }
  }

  /** Ends and restarts a task in one report. The successor keeps the lease. */
  restartTask(task: Task, state: TaskState): void {
    const { store, clock, holders } = this.#swarm
    const status = this.#status(task, state)
    const successorStatus = { state: 'ready', timestamp: '', message: '' } as const
    const draft = buildSuccessor({ ...task, status }, successorStatus, features(store))
    const successor = { ...draft, meta: task.meta }
    this.#forget(task)
    this.#tasks.set(successor.id, successor)
    this.#unconfirmed.set(successor.id, task.id)
    const delayMs = state === 'shutdown' ? 0 : RESTART_DELAY_MS
    this.#restartAtMs.set(successor.id, clock.monotonicMs() + delayMs)
    holders.suspend(successor)
    const fields = { predecessor: task.id, nodeId: this.id, status, successorStatus }
    this.reports.push({ type: 'restartTask', ...fields })
  }

  /** Moves each task on by one state, and lets those with a container write to their volumes. */
  step(hasClients: boolean): void {
    for (const [key, side] of this.sides) side.decide(this.tasksIn(key), hasClients)
    for (const task of this.#tasks.values().toArray()) this.#stepTask(task)
    for (const task of this.started) this.#volumes.write(task)
  }

  #syncPairs(): void {
    const { store, clock } = this.#swarm
    const pairs = store.list('tasks').flatMap((task) => pairDefinedBy(task) ?? [])
    for (const [key, side] of this.sides)
      if (!pairs.some(({ id }) => id === side.pair.id)) this.sides.delete(key)
    for (const pair of pairs.filter((each) => partnerOf(each, this.id) !== undefined)) {
      const side =
        this.sides.get(slotKey(pair)) ?? new FakePairSide(pair, this.id, this.#volumes, clock)
      this.sides.set(slotKey(pair), side)
      side.pair = pair
      side.rule.onRecorded(pair, clock.monotonicMs())
    }
  }

  #stepTask(task: Task): void {
    const { holders } = this.#swarm
    const { state } = task.status
    const verdict = this.#sideOf(task)?.verdict ?? 'run'
    const behaviour = this.#behaviourOf(task)
    const [lastState, ending] = ENDINGS[behaviour] ?? []
    if (holders.wasStopped(task)) this.endTask(task, 'shutdown')
    else if (isTrying(task) && STOPPING_VERDICTS.has(verdict)) this.restartTask(task, 'shutdown')
    else if (state === lastState && ending !== undefined) this.endTask(task, ending)
    else if (state === 'ready' && verdict === 'run' && this.#mayStart(task)) this.#start(task)
    else if (state !== 'preparing' || behaviour !== 'wait') this.#advance(task)
  }

  #behaviourOf({ spec }: Task): string {
    return this.defect ?? this.#swarm.behaviours.get(spec.ContainerSpec.Image) ?? 'run'
  }

  #advance(task: Task): void {
    const next = NEXT_STATE[task.status.state]
    // The report about a pair can change in any state.
    if (next !== undefined || this.#sideOf(task) !== undefined || task.status.pair !== undefined)
      this.#report(task, next ?? task.status.state)
  }

  #mayStart(task: Task): boolean {
    const { clock, holders } = this.#swarm
    const isDue = clock.monotonicMs() >= (this.#restartAtMs.get(task.id) ?? 0)
    if (task.desiredState !== 'running' || !isDue) return false
    return !this.#awaitsOldTask(task) && !this.#needsPrimary(task) && holders.maybeStart(task)
  }

  #awaitsOldTask(task: Task): boolean {
    if (!isTakingOver(task)) return false
    const { store, unreachable } = this.#swarm
    const stored = unreachable.has(this.id) ? [] : this.#swarm.tasks(task.serviceId)
    return [...this.#tasks.values(), ...stored.filter((other) => !hasStopped(store, other))].some(
      (other) => delaysHandover(task, other),
    )
  }

  /** A job may use the volumes of a pair only on its primary. */
  #needsPrimary(task: Task): boolean {
    const names = this.#volumes.namesOf(task)
    return this.sides.entries().some(([key, { rule, verdict }]) => {
      const mayRun = rule.isPrimary && verdict !== 'yield'
      const paired = this.tasksIn(key).flatMap((other) => this.#volumes.namesOf(other))
      return key !== slotKey(task) && !mayRun && names.some((n) => paired.includes(n))
    })
  }

  /**
   * A pair vouches for its own data. So does a node that restarts a task without the leader,
   * because the real check would read a replica from which the slot has not moved.
   */
  #start(task: Task): void {
    const isAlone = this.#restartAtMs.has(task.id) && this.#swarm.unreachable.has(this.id)
    const isTrusted = isAlone || this.#sideOf(task)?.copyTurn !== undefined
    const isChecked = !isTrusted || !this.#volumes.existFor(task)
    const fields = isChecked ? this.#volumes.admit(task) : this.#volumes.mount(task)
    if (fields.missingVolumes !== undefined) this.#report(task, 'ready', fields)
    else {
      this.onStart?.(task)
      this.#report(task, 'starting', { ...fields, container: { id: task.id, pid: 1 } })
    }
  }

  #report(task: Task, state: TaskState, fields: Partial<TaskStatus> = {}): void {
    const status = { ...this.#status(task, state), ...fields }
    if (isTerminal(state)) {
      this.#forget(task)
      this.#swarm.holders.release(task)
    } else if (isDeepStrictEqual(status, task.status)) return
    else this.#tasks.set(task.id, { ...task, status })
    this.reports.push({ type: 'observeTask', id: task.id, nodeId: this.id, status })
  }

  #status(task: Task, state: TaskState): TaskStatus {
    const { container, volumes } = task.status
    const side = this.#sideOf(task)
    const pair = side && { ...side.report, ...this.reportFields }
    return { state, timestamp: '', message: '', ...withoutUndefined({ container, volumes, pair }) }
  }

  #forget({ id }: Task): void {
    this.#tasks.delete(id)
    this.#endedIds.add(id)
  }

  #sideOf(task: Task): FakePairSide | undefined {
    return this.sides.size === 0 ? undefined : this.sides.get(slotKey(task))
  }
}
