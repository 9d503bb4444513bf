/**
 * A fake node that works without the leader. It runs the real takeover rule on a replica that may
 * be stale, restarts its own tasks, and queues its reports. It can belong to one pair.
 */
import { isDeepStrictEqual } from 'node:util'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { features } from '../../store/features.ts'
import { buildSuccessor } from '../../store/specs/restart-policy.ts'
import { pairDefinedBy, partnerOf, type Pair } from '../../store/specs/standby.ts'
import { delaysHandover, isTakingOver } from '../../store/specs/task-handover.ts'
import {
  isTerminal,
  slotKey,
  type Task,
  type TaskState,
  type TaskStatus,
  type PairReport,
} from '../../store/tables/tasks.ts'
import {
  TakeoverRule,
  type Activity,
  type DataState,
  type Verdict,
} from '../../store/takeover-rule.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { hasStopped } from '../orchestrator/slots.ts'
import { isTrying } from '../standbys/pair-state.ts'
import { isUnassigned, shouldRun } from '../task-state.ts'
import type { FakeSwarm } from './fake-swarm.ts'
import type { FakeVolumes } from './fake-volumes.ts'

const NEXT_STATE: Partial<Record<TaskState, TaskState>> = { assigned: 'ready', starting: 'running' }

export class SiteNode {
  readonly id: string
  /** The reports that have yet to reach the leader, oldest first. */
  readonly reports: Action[] = []
  side: { readonly pair: Pair; readonly rule: TakeoverRule } | undefined
  verdict: Verdict = 'run'
  /** The pair and the turn of the last copy that it received. */
  copy: Pick<Pair, 'id' | 'turn'> | undefined
  /** While set, it rejects every new task, or fails every start. */
  defect: 'rejected' | 'failed' | undefined
  /** Added to its reports about its pair. */
  reportFields: Partial<PairReport> = {}
  readonly #swarm: FakeSwarm
  readonly #volumes: FakeVolumes
  /** The tasks that have not ended. */
  readonly #tasks = new Map<string, Task>()
  readonly #endedIds = new Set<string>()
  /** Task ID → the predecessor of a local successor that the replica does not have yet. */
  readonly #unconfirmed = new Map<string, string>()
  readonly #turns = new Map<string, number>()
  #replicaIndex = 0
  #restartAtMs = 0

  constructor(id: string, swarm: FakeSwarm, volumes: FakeVolumes) {
    this.id = id
    this.#swarm = swarm
    this.#volumes = volumes
  }

  /** The tasks that have a container. */
  get started(): Task[] {
    return [...this.#tasks.values()].filter(isTrying)
  }

  get activity(): Activity {
    const states = this.started
      .filter((task) => this.#isPaired(task))
      .map(({ status }) => status.state)
    if (states.length === 0) return 'idle'
    return states.includes('running') ? 'running' : 'starting'
  }

  get #data(): DataState {
    if (this.#tasks.values().every((task) => this.#volumes.namesOf(task).length === 0))
      return 'unneeded'
    if (this.copy?.id !== this.side?.pair.id) return 'missing'
    return this.copy?.turn === this.side?.rule.turn ? 'current' : 'stale'
  }

  /** Brings its replica up to date. */
  sync(): void {
    const { store, clock } = this.#swarm
    if (this.#replicaIndex === store.index) return
    this.#replicaIndex = store.index
    for (const task of store.find('tasks', 'nodeId', this.id)) {
      this.#unconfirmed.delete(task.id)
      const { status } = this.#tasks.get(task.id) ?? task
      if (!this.#endedIds.has(task.id) && !isUnassigned(task))
        this.#tasks.set(task.id, { ...task, status })
    }
    for (const task of this.#tasks.values())
      if (!this.isWanted(task.id)) this.#report(task, 'shutdown')
    const pairs = store.list('tasks').flatMap((task) => pairDefinedBy(task) ?? [])
    const pair = pairs.find((each) => partnerOf(each, this.id) !== undefined)
    const rule = this.side?.pair.id === pair?.id ? this.side?.rule : undefined
    this.side = pair && { pair, rule: rule ?? this.#newRule(pair) }
    this.side?.rule.onRecorded(this.side.pair, clock.monotonicMs())
  }

  /** Whether the leader wants the task, or the one from which this node has derived it. */
  isWanted(taskId: string): boolean {
    const stored = this.#swarm.store.get('tasks', taskId)
    const predecessor = this.#unconfirmed.get(taskId)
    return stored ? shouldRun(stored) : predecessor !== undefined && this.isWanted(predecessor)
  }

  endTasks(state: 'shutdown' | 'failed'): void {
    for (const task of this.started) this.#restart(task, state)
  }

  boot(): void {
    this.side &&= { pair: this.side.pair, rule: this.#newRule(this.side.pair) }
  }

  step(): void {
    const situation = { activity: this.activity, data: this.#data }
    this.verdict = this.side?.rule.decide(situation, this.#swarm.clock.monotonicMs()) ?? 'run'
    if (this.side !== undefined) this.#turns.set(this.side.pair.id, this.side.rule.turn)
    for (const task of this.#tasks.values().toArray()) this.#stepTask(task)
    for (const task of this.started) this.#volumes.write(task)
  }

  #stepTask(task: Task): void {
    const { state } = task.status
    const verdict = this.#isPaired(task) ? this.verdict : 'run'
    if (isTrying(task) && verdict === 'stand-by') this.#restart(task, 'shutdown')
    else if (state === 'assigned' && this.defect === 'rejected') this.#report(task, 'rejected')
    else if (state === 'starting' && this.defect === 'failed') this.#restart(task, 'failed')
    else if (state === 'ready' && verdict === 'run' && this.#mayStart(task)) this.#start(task)
    else this.#report(task, NEXT_STATE[state] ?? state)
  }

  #mayStart(task: Task): boolean {
    const { clock, store, unreachable } = this.#swarm
    if (task.desiredState !== 'running' || clock.monotonicMs() < this.#restartAtMs) return false
    if (!isTakingOver(task) || unreachable.has(this.id)) return true
    return !this.#swarm
      .tasks(task.serviceId)
      .some((other) => delaysHandover(task, other) && !hasStopped(store, other))
  }

  /**
   * A pair vouches for its own data, and so does a node that restarts a task without the leader.
   */
  #start(task: Task): void {
    const isChecked = !this.#isPaired(task) && !this.#swarm.unreachable.has(this.id)
    const fields = isChecked ? this.#volumes.admit(task) : this.#volumes.mount(task)
    if (fields.missingVolumes !== undefined) this.#report(task, 'ready', fields)
    else this.#report(task, 'starting', { ...fields, container: { id: task.id, pid: 1 } })
  }

  #restart(task: Task, state: TaskState): void {
    const status = this.#status(task, state)
    const successorStatus = { state: 'ready', timestamp: '', message: '' } as const
    const successor = buildSuccessor(
      { ...task, status },
      successorStatus,
      features(this.#swarm.store),
    )
    this.#forget(task)
    this.#tasks.set(successor.id, { ...successor, meta: task.meta })
    this.#unconfirmed.set(successor.id, task.id)
    if (state === 'failed') this.#restartAtMs = this.#swarm.clock.monotonicMs() + 5_000
    this.reports.push({
      type: 'restartTask',
      predecessor: task.id,
      nodeId: this.id,
      status,
      successorStatus,
    })
  }

  #report(task: Task, state: TaskState, fields: Partial<TaskStatus> = {}): void {
    const status = { ...this.#status(task, state), ...fields }
    if (isTerminal(state)) this.#forget(task)
    else if (isDeepStrictEqual(status, task.status)) return
    else this.#tasks.set(task.id, { ...task, status })
    this.reports.push({ type: 'observeTask', id: task.id, nodeId: this.id, status })
  }

  #status(task: Task, state: TaskState): TaskStatus {
    const { container, volumes } = task.status
    const side = this.#isPaired(task) ? this.side : undefined
    const isReady = side?.rule.isPrimary === false && ['unneeded', 'current'].includes(this.#data)
    const pair = side && { id: side.pair.id, turn: side.rule.turn, isReady, ...this.reportFields }
    return { state, timestamp: '', message: '', ...withoutUndefined({ container, volumes, pair }) }
  }

  #forget({ id }: Task): void {
    this.#tasks.delete(id)
    this.#endedIds.add(id)
  }

  #isPaired(task: Task): boolean {
    return this.side !== undefined && slotKey(task) === slotKey(this.side.pair)
  }

  #newRule(pair: Pair): TakeoverRule {
    const own = { nodeId: this.id, turn: this.#turns.get(pair.id) ?? pair.turn }
    return new TakeoverRule(pair, own, this.#swarm.clock.monotonicMs())
  }
}
