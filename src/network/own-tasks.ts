/**
 * Tracks changes to this node's own view of its tasks. The store learns of these changes later, or
 * not at all while there is no leader.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Task } from '../store/tables/tasks.ts'

/** This node's local view of its tasks. */
export interface OwnTasks {
  /** Returns the tasks with their latest observed status, including any not yet in the store. */
  tasks(): readonly Task[]
  /** Calls `listener` after each status change. Returns a function that unsubscribes. */
  onChange(listener: () => void): () => void
}

/** A snapshot of this node's tasks, used to find out which ones changed. */
export class TaskSnapshot {
  readonly #read: () => readonly Task[]
  #tasks: ReadonlyMap<string, Task> = new Map()
  #byService: ReadonlyMap<string, readonly Task[]> = new Map()
  #isStale = true

  constructor(read: () => readonly Task[]) {
    this.#read = read
  }

  /** Whether the snapshot needs a refresh. */
  get isStale(): boolean {
    return this.#isStale
  }

  get all(): readonly Task[] {
    return [...this.#tasks.values()]
  }

  get(id: string): Task | undefined {
    return this.#tasks.get(id)
  }

  forService(id: string): readonly Task[] {
    return this.#byService.get(id) ?? []
  }

  /** Marks the snapshot as stale. */
  markStale(): void {
    this.#isStale = true
  }

  /**
   * Re-reads the tasks and returns those that were added, removed or changed, or undefined if the
   * snapshot was not stale.
   */
  refresh(): readonly Task[] | undefined {
    if (!this.#isStale) return undefined
    this.#isStale = false
    const before = this.#tasks
    const tasks = this.#read()
    this.#tasks = new Map(tasks.map((task) => [task.id, task]))
    this.#byService = Map.groupBy(tasks, ({ serviceId }) => serviceId)
    const removed = [...before.values()].filter(({ id }) => !this.#tasks.has(id))
    return [...removed, ...tasks.filter((task) => !isSameTask(task, before.get(task.id)))]
  }
}

/** Whether two tasks are equal in every field that networking depends on. */
export function isSameTask(a: Task | undefined, b: Task | undefined): boolean {
  return (
    a !== undefined &&
    a.id === b?.id &&
    a.serviceId === b.serviceId &&
    a.nodeId === b.nodeId &&
    a.site === b.site &&
    a.desiredState === b.desiredState &&
    a.status.state === b.status.state &&
    a.status.health === b.status.health &&
    a.address === b.address &&
    isDeepStrictEqual(a.status.ports, b.status.ports) &&
    isDeepStrictEqual(a.networks, b.networks)
  )
}
