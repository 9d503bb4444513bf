/**
 * Holds back a task that takes over a slot until the slot's old task has stopped. This needs no
 * leader, so the new task starts even if the link fails just after the old one was told to stop.
 */
import type { Clock } from '../base/clock.ts'
import { OLD_TASK_WAIT_MS, delaysHandover, isTakingOver } from '../store/specs/task-handover.ts'
import type { Task } from '../store/tables/tasks.ts'
import { untilStore } from '../store/until-store.ts'
import type { StoreView } from '../store/view.ts'
import type { TaskRunner } from './task-runner.ts'

interface Components {
  readonly store: StoreView
  readonly clock: Clock
  readonly runners: () => readonly Pick<TaskRunner, 'task' | 'status' | 'untilReleased'>[]
}

/** @throws the signal's reason */
export async function untilSlotFree(
  components: Components,
  task: Task,
  signal: AbortSignal,
): Promise<void> {
  if (!isTakingOver(task)) return
  await untilStoppedElsewhere(components, task, signal)
  for (;;) {
    const old = components
      .runners()
      .find(({ task: other, status }) => delaysHandover(task, { ...other, status }))
    if (old === undefined) return
    await old.untilReleased(signal)
  }
}

/** Gives up after a while, because the other node's report may be unable to reach this one. */
async function untilStoppedElsewhere(
  { store, clock }: Components,
  task: Task,
  signal: AbortSignal,
): Promise<void> {
  const isAwaited = (other: Task): boolean =>
    other.nodeId !== task.nodeId &&
    delaysHandover(task, other) &&
    (store.get('nodes', other.nodeId)?.status.state ?? 'down') !== 'down'
  const hasStopped = (): boolean =>
    !store.find('tasks', 'serviceId', task.serviceId).some(isAwaited)
  await untilStore({ store, clock }, OLD_TASK_WAIT_MS, hasStopped, signal)
}
