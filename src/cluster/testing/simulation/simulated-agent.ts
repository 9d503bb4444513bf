/**
 * Pretends to run a node's tasks, and reports them with the real agent's reporters. No task
 * survives its process, so after a reboot the node restarts its tasks locally, as a real one does.
 */
import { RestartReporter, restartsLocally, successorRecord } from '../../../agent/local-restarts.ts'
import { observe } from '../../../agent/observations.ts'
import { StatusReporter } from '../../../agent/status-reporter.ts'
import type { Clock } from '../../../base/clock.ts'
import type { Logger } from '../../../base/log.ts'
import type { Random } from '../../../base/random.ts'
import type { TaskRecord } from '../../../runtime/task-directory.ts'
import { features } from '../../../store/features.ts'
import { compareTaskStates, isTerminal } from '../../../store/tables/tasks.ts'
import type { Task, TaskState } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import type { SwarmMember } from '../../member.ts'
import type { AttachedServices } from '../../swarm-state.ts'

/** Time that a container takes to start. */
const START_MS = 300

interface AgentComponents {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

export class SimulatedAgent implements AttachedServices {
  readonly #clock: Clock
  readonly #store: StoreView
  readonly #statuses: StatusReporter
  readonly #restarts: RestartReporter
  /** The tasks that this process has seen. */
  readonly #states = new Map<string, TaskState>()
  /** Successors that are not in the store yet. */
  readonly #successors = new Map<string, TaskRecord>()
  readonly #stopping = new AbortController()
  readonly #reporting: Promise<unknown>
  readonly #unsubscribe: () => void

  constructor(components: AgentComponents, { store, proposer, nodeId }: SwarmMember) {
    this.#clock = components.clock
    this.#store = store
    this.#statuses = new StatusReporter({ ...components, proposer }, { nodeId })
    const pending = (id: string): TaskRecord | undefined => this.#successors.get(id)
    const onRejected = (id: string): void => this.#onRejected(id)
    this.#restarts = new RestartReporter(
      { ...components, proposer, pending, onRejected },
      { nodeId },
    )
    const { signal } = this.#stopping
    this.#reporting = Promise.all([this.#statuses.run(signal), this.#restarts.run(signal)])
    const resync = (): void => {
      for (const task of store.find('tasks', 'nodeId', nodeId)) this.#onTask(task)
    }
    this.#unsubscribe = store.onCommit((commit) => {
      if (commit.type === 'restored') resync()
      for (const { table, after } of commit.type === 'changes' ? commit.changes : []) {
        if (table === 'tasks' && after?.nodeId === nodeId) this.#onTask(after)
      }
    })
    resync()
  }

  /** IDs of the tasks that are running on this node. */
  get running(): readonly string[] {
    return [...this.#states].flatMap(([id, state]) => (state === 'running' ? id : []))
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    this.#stopping.abort()
    await this.#reporting
  }

  #onTask(task: Task): void {
    const { id, status, desiredState } = task
    const state = this.#states.get(id)
    this.#successors.delete(id)
    if (isTerminal(status.state)) this.#states.delete(id)
    else if (state !== undefined && isTerminal(state)) return
    else if (compareTaskStates(desiredState, 'running') > 0) this.#report(id, 'shutdown')
    else if (state !== undefined || compareTaskStates(status.state, 'assigned') < 0) return
    else if (status.state === 'running') this.#restart(task)
    else if (desiredState === 'running') this.#start(id)
  }

  #start(id: string): void {
    this.#report(id, 'starting')
    this.#clock.after(START_MS, () => {
      if (this.#states.get(id) === 'starting') this.#report(id, 'running')
    })
  }

  /** Replaces a task that was running before the reboot. Its successor starts once it is stored. */
  #restart(task: Task): void {
    const clock = this.#clock
    const ended = { task, status: observe(clock, 'failed'), ranMs: undefined }
    if (!restartsLocally(ended)) {
      this.#report(task.id, 'failed')
      return
    }
    const seenIndex = this.#store.index
    const record = { task, origin: 'store', seenIndex, status: task.status } as const
    const context = { clock, seenIndex, features: features(this.#store) }
    const successor = successorRecord({ ...ended, record }, context)
    this.#states.set(task.id, 'failed')
    this.#successors.set(successor.task.id, successor)
    this.#restarts.enqueue(successor.task.id)
  }

  #onRejected(successorId: string): void {
    const predecessor = this.#successors.get(successorId)?.task.predecessor
    this.#successors.delete(successorId)
    if (predecessor !== undefined) this.#report(predecessor, 'failed')
  }

  #report(id: string, state: TaskState): void {
    this.#states.set(id, state)
    this.#statuses.observe(id, observe(this.#clock, state))
  }
}
