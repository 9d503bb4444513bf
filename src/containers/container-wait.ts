/**
 * Implements the conditions of `docker wait`. A wait ends only when `inspect` shows the exit, so
 * that the client can inspect, remove or start the container straight away.
 */
import { rejectOnAbort } from '../base/deadline.ts'
import { catching, ignoreCode } from '../base/errors.ts'
import { exitCodeOf, isUp } from './container-state.ts'
import type { ContainerOperations, NodeContainer, NodeContainers } from './interfaces.ts'
import { delay, type Clock } from '../base/clock.ts'
import type { EventLog } from '../base/event-log.ts'
import type { TaskExit } from '../runtime/executor.ts'
import type { StandaloneContainers } from './standalone/standalone-containers.ts'
import { EXIT_CODE_LOST } from './container-events.ts'

/** How often to check whether the agent has noticed a task's exit, which is prompt. */
const EXIT_POLL_MS = 10
/** How often to check whether a finished task has been removed, which can take days. */
const REMOVAL_POLL_MS = 1_000

type WaitOptions = Parameters<ContainerOperations['waitForExit']>[1]

interface StandaloneWaitComponents {
  readonly containers: NodeContainers
  readonly lifecycle: Pick<StandaloneContainers, 'onChange'>
  readonly events: Pick<EventLog, 'subscribe'>
}

/**
 * Waits for a standalone container by watching lifecycle events, because its restart policy may
 * start it again, or it may be removed as soon as it exits.
 */
export async function waitForStandalone(
  { containers, lifecycle, events }: StandaloneWaitComponents,
  container: NodeContainer,
  { condition, signal }: WaitOptions,
): Promise<number> {
  const { promise, resolve } = Promise.withResolvers<number>()
  let exitCode: number | undefined
  const check = (): void => {
    const current = maybeFind(containers, container.id)
    const isOver =
      current === undefined ||
      (condition !== 'removed' && exitCode !== undefined && current.local?.status !== 'running') ||
      (condition === 'not-running' && !isUp(current))
    if (isOver) resolve(exitCode ?? exitCodeOf(current ?? container) ?? 0)
  }
  using held = new DisposableStack()
  held.defer(lifecycle.onChange((id) => id === container.id && check()))
  held.defer(
    events.subscribe(({ id, action, attributes }) => {
      if (id === container.id && action === 'die') exitCode = Number(attributes['exitCode'])
    }),
  )
  check()
  return await rejectOnAbort(signal, promise)
}

interface TaskWaitComponents {
  readonly containers: NodeContainers
  readonly clock: Clock
  /** Waits for the task's process to exit. */
  readonly exit: () => Promise<TaskExit>
}

/** Waits for a task's container. It runs only once, so a past exit also counts as the next. */
export async function waitForTask(
  { containers, clock, exit }: TaskWaitComponents,
  container: NodeContainer,
  { condition, signal }: WaitOptions,
): Promise<number> {
  const exitCode = isUp(container) ? (await exit()).exitCode : exitCodeOf(container)
  const isPending = (): boolean => {
    const current = maybeFind(containers, container.id)
    if (current === undefined) return false
    // A task that restarts under the same ID has a new process.
    const isSameRun = current.task.status.container?.pid === container.task.status.container?.pid
    return condition === 'removed' || (isSameRun && isUp(current))
  }
  const pollMs = condition === 'removed' ? REMOVAL_POLL_MS : EXIT_POLL_MS
  while (isPending()) await delay(clock, pollMs, signal)
  return exitCode ?? EXIT_CODE_LOST
}

/** Returns the current state of a container, or undefined if it has been removed. */
export function maybeFind(containers: NodeContainers, id: string): NodeContainer | undefined {
  return catching(() => containers.find(id), ignoreCode('NOT_FOUND'))
}
