/**
 * Keeps two tasks of one slot from using a named volume at the same time, unless their service asks
 * for that with `start-first`. The leader cannot guarantee this: it does not know what a node that
 * was unreachable is still running, and it gives up waiting for a task that is slow to stop.
 *
 * A task holds its lock from just before it starts until its container is gone. Nothing is stored,
 * because a restarted agent derives the locks from its task records before it starts any task.
 */
import { isSwarmError } from '../base/errors.ts'
import { Listeners } from '../base/listeners.ts'
import { waitUntil } from '../base/wait-until.ts'
import { expandTemplate, templateValues } from '../store/specs/task-templates.ts'
import { activeUpdateConfig } from '../store/tables/services.ts'
import type { Task } from '../store/tables/tasks.ts'
import { commitsOf } from '../store/until-store.ts'
import type { StoreView } from '../store/view.ts'
import type { TaskWait } from './task-hooks.ts'

interface Holder {
  readonly task: Task
  readonly names: readonly string[]
  /** Whether the task's process has been started. */
  readonly hasStarted: boolean
}

/** The locks of all tasks on this node. */
export class VolumeLocks {
  readonly #store: Pick<StoreView, 'get' | 'onCommit'>
  readonly #holders = new Map<string, Holder>()
  readonly #releases = new Listeners()

  constructor(store: Pick<StoreView, 'get' | 'onCommit'>) {
    this.#store = store
  }

  /** Records that the task is using its volumes, whether or not it has waited for its lock. */
  onStarted(task: Task): void {
    const names = this.#holders.get(task.id)?.names ?? this.#volumeNames(task)
    if (names.length > 0) this.#holders.set(task.id, { task, names, hasStarted: true })
  }

  /**
   * Whether the task's container may be created before the task is certain to start. This step
   * creates missing volumes, fills empty ones from the image and turns copies into plain volumes.
   * That is harmless only if the slot is already running on all of them, as in an update. A
   * handover may still be called off, so it leaves the volumes alone.
   */
  mayPrepareEarly(task: Task): boolean {
    const names = this.#volumeNames(task)
    if (names.length === 0) return true
    if (task.desiredState !== 'ready' || task.handover !== undefined) return false
    const inUse = this.#others(task).flatMap((other) => (other.hasStarted ? other.names : []))
    return names.every((name) => inUse.includes(name))
  }

  /**
   * Waits until no other task of the slot uses the task's volumes, and takes the lock.
   * @throws the signal's reason
   */
  async acquire(task: Task, { signal, onWaiting }: TaskWait): Promise<void> {
    const names = this.#volumeNames(task)
    if (names.length === 0) return
    // A commit may change the order of the service's updates.
    const sources = [this.#releases.subscribe, commitsOf(this.#store)]
    for (let reason = this.#obstacle(task, names); reason; reason = this.#obstacle(task, names)) {
      await onWaiting(reason)
      await waitUntil(() => this.#obstacle(task, names) !== reason, { sources, signal })
    }
    signal.throwIfAborted()
    this.#holders.set(task.id, { task, names, hasStarted: false })
  }

  release(taskId: string): void {
    if (this.#holders.delete(taskId)) this.#releases.notify()
  }

  #obstacle(task: Task, names: readonly string[]): string | undefined {
    for (const other of this.#others(task)) {
      const shared = names.find((name) => other.names.includes(name))
      if (shared === undefined || this.#mayOverlap(task, other.task)) continue
      return `waiting for volume ${shared}: task ${other.task.id} of the same slot is still using it`
    }
    return undefined
  }

  /**
   * Returns the other holders in the task's slot. Services are compared by name, because a removed
   * service's tasks may outlive it. The task of a global service stands for all slots on its node.
   */
  #others({ id, serviceName, slot }: Task): Holder[] {
    return [...this.#holders.values()].filter(({ task: other }) => {
      const isSameSlot = other.slot === slot || other.slot === 0 || slot === 0
      return other.id !== id && other.serviceName === serviceName && isSameSlot
    })
  }

  #mayOverlap(task: Task, other: Task): boolean {
    if (task.serviceId !== other.serviceId || task.jobIteration !== undefined) return false
    const service = this.#store.get('services', task.serviceId)
    return service !== undefined && activeUpdateConfig(service)?.Order === 'start-first'
  }

  #volumeNames(task: Task): readonly string[] {
    const store = this.#store
    return (task.spec.ContainerSpec.Mounts ?? []).flatMap(({ Type: type, Source: source }) => {
      if (type !== 'volume' || !source) return []
      const node = store.get('nodes', task.nodeId)
      const service = store.get('services', task.serviceId)
      try {
        return expandTemplate(source, templateValues({ task, node, service }))
      } catch (error) {
        // The task is rejected when its plan is built.
        if (isSwarmError(error, 'INVALID_ARGUMENT')) return source
        throw error
      }
    })
  }
}
