/**
 * Keeps a probe watching the target's tasks on this node. The agent announces that a task is
 * starting before it runs the program, and the probe is updated in the same call, so no event is
 * missed. Whether the task can be traced is known only later, and its events wait for the answer.
 */
import type { Agent } from '../../agent/agent.ts'
import type { TaskReport, TraceEvent, TraceTarget } from './api-types.ts'
import { BoundedMap } from '../../base/bounded-map.ts'
import { errorText } from '../../base/errors.ts'
import { compareTaskStates, isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { KernelProbe } from './kernel-probe.ts'

/** If more tasks than this start while the client is not reading, the rest are not traced. */
const NEW_TASKS_MAX = 4096

export interface TaskSource {
  readonly agent: Pick<Agent, 'tasks' | 'onChange'>
  /** Returns the reason if the host's kernel cannot observe a prepared task. */
  readonly whyUntraceable: (taskId: string) => Promise<string | undefined>
}

type Watcher = Pick<KernelProbe, 'watch' | 'unwatch'>

export class TaskSelection implements Disposable {
  readonly #source: TaskSource
  readonly #probe: Watcher
  readonly #target: TraceTarget
  /** The target's tasks that have started and not ended, and whether the probe watches each. */
  readonly #isWatched = new Map<string, boolean>()
  /** One notice for each new task. These promises never reject. */
  readonly #notices: Promise<TaskReport>[] = []
  /** Tasks whose events may still be in the kernel's buffer, but are those of their sandbox. */
  readonly #untraceable = new BoundedMap<string, true>(NEW_TASKS_MAX)
  readonly #unsubscribe: () => void

  constructor(source: TaskSource, probe: Watcher, target: TraceTarget) {
    this.#source = source
    this.#probe = probe
    this.#target = target
    this.#update()
    this.#unsubscribe = source.agent.onChange(() => this.#update())
  }

  /** Returns the notices about new tasks, followed by the events of the traceable tasks. */
  async toReports(events: readonly TraceEvent[]): Promise<readonly TaskReport[]> {
    const notices = await Promise.all(this.#notices.splice(0))
    return [...notices, ...events.filter(({ TaskID }) => !this.#untraceable.has(TaskID))]
  }

  /** Stops watching all tasks. Idempotent. */
  [Symbol.dispose](): void {
    this.#unsubscribe()
    this.#keepOnly(new Set())
  }

  #update(): void {
    const tasks = this.#source.agent.tasks().filter((task) => isRunningTarget(task, this.#target))
    this.#keepOnly(new Set(tasks.map(({ id }) => id)))
    for (const task of tasks) {
      if (this.#isWatched.has(task.id) || this.#notices.length >= NEW_TASKS_MAX) continue
      this.#notices.push(this.#add(task))
    }
  }

  async #add({ id, slot }: Task): Promise<TaskReport> {
    const subject = { TaskID: id, Slot: slot }
    const Reason = await this.#watch(id, slot).catch(errorText)
    if (Reason === undefined) return { Type: 'attached', ...subject }
    this.#untraceable.set(id, true)
    if (this.#isWatched.get(id) === true) {
      this.#isWatched.set(id, false)
      this.#probe.unwatch(id)
    }
    return { Type: 'untraceable', ...subject, Reason }
  }

  /** Starts watching synchronously. Resolves to the reason if the task cannot be traced. */
  async #watch(taskId: string, slot: number): Promise<string | undefined> {
    this.#isWatched.set(taskId, false)
    this.#probe.watch(taskId, slot)
    this.#isWatched.set(taskId, true)
    return await this.#source.whyUntraceable(taskId)
  }

  #keepOnly(taskIds: ReadonlySet<string>): void {
    for (const [id, isWatched] of this.#isWatched) {
      if (taskIds.has(id)) continue
      if (isWatched) this.#probe.unwatch(id)
      this.#isWatched.delete(id)
    }
  }
}

/** Whether a task is starting or running. */
export function isStarted({ status: { state } }: Task): boolean {
  return compareTaskStates(state, 'starting') >= 0 && !isTerminal(state)
}

function isRunningTarget(task: Task, target: TraceTarget): boolean {
  if (!isStarted(task)) return false
  return 'taskId' in target ? task.id === target.taskId : task.serviceId === target.serviceId
}
