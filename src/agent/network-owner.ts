/**
 * Ties one run of a task to the task whose network stack it uses, its owner. When the owner stops,
 * the task ends in SHUTDOWN, so it gets a successor whatever its restart policy. That one waits
 * for the owner's successor, so a task never runs without its owner, such as a VPN client.
 */
import { existsSync } from 'node:fs'
import { delay, type Clock } from '../base/clock.ts'
import { networkNamespacePath } from '../runtime/bridge-task-networks.ts'
import { readJoinedNetwork } from '../runtime/joined-network.ts'
import type { TaskDirectories } from '../runtime/task-directory.ts'
import type { TaskPlan } from '../runtime/task-plan.ts'
import { isTerminal, type Task } from '../store/tables/tasks.ts'
import type { TaskWait } from './task-hooks.ts'
import type { TaskProgress } from './task-progress.ts'
import type { NodeTasks } from './runner-components.ts'

/** A task gets its process without a change of state, so waiting for that needs polling. */
const POLL_MS = 250

interface Components {
  readonly clock: Clock
  readonly directories: Pick<TaskDirectories, 'path'>
  readonly nodeTasks: NodeTasks
}

export class NetworkOwner implements Disposable {
  readonly #components: Components
  readonly #progress: TaskProgress
  readonly #service: string
  readonly #loss = new AbortController()
  #unwatch: (() => void) | undefined

  constructor(components: Components, progress: TaskProgress, service: string) {
    this.#components = components
    this.#progress = progress
    this.#service = service
  }

  /** Aborts when the owner stops. */
  get signal(): AbortSignal {
    return this.#loss.signal
  }

  get stopReason(): string | undefined {
    const reason = `service ${this.#service}, whose network it uses, has stopped`
    return this.signal.aborted ? reason : undefined
  }

  /** Waits until the owner runs, and adds its network to the plan. @throws the signal's reason */
  async join(plan: TaskPlan, { signal, onWaiting }: TaskWait): Promise<TaskPlan> {
    const { clock, directories } = this.#components
    let owner = this.#find()
    if (owner === undefined)
      await onWaiting(`waiting for service ${this.#service} to run with a network on this node`)
    for (; owner === undefined; owner = this.#find()) await delay(clock, POLL_MS, signal)
    this.#progress.amend({ networkOwnerId: owner.id })
    this.watch()
    const joinedNetwork = await readJoinedNetwork(directories.path(owner.id))
    const namespaces = { ...plan.namespaces, network: networkNamespacePath(owner.id) }
    const hostname = plan.task.spec.ContainerSpec.Hostname ? plan.hostname : joinedNetwork.hostname
    return { ...plan, hostname, namespaces, joinedNetwork }
  }

  /** Watches the owner that the task's record names. */
  watch(): void {
    const { nodeTasks } = this.#components
    const check = (): void => {
      const { networkOwnerId } = this.#progress.record
      const owner = nodeTasks.list().find(({ id }) => id === networkOwnerId)
      if (owner === undefined || !isLive(owner)) this.#loss.abort()
    }
    this.#unwatch ??= nodeTasks.onChange(check)
    check()
  }

  [Symbol.dispose](): void {
    this.#unwatch?.()
    this.#unwatch = undefined
  }

  /** After a reboot, a task seems to run until it has been inspected, but has no namespace. */
  #find(): Task | undefined {
    return this.#components.nodeTasks.list().find((task) => {
      if (task.serviceName !== this.#service || task.status.container === undefined) return false
      return isLive(task) && existsSync(networkNamespacePath(task.id))
    })
  }
}

function isLive({ desiredState, status }: Task): boolean {
  return desiredState !== 'shutdown' && !isTerminal(status.state)
}
