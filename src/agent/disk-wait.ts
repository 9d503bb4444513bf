/**
 * Holds back a task that cannot start because of its node's disk. A failure would use up the task's
 * restart attempts, and a series of them would use up the space that is reserved for the Raft log.
 */
import { delay } from '../base/clock.ts'
import { SwarmError, errorText } from '../base/errors.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'
import type { RunnerComponents } from './runner-components.ts'
import type { TaskProgress } from './task-progress.ts'

const POLL_MS = 1_000

/**
 * Runs a step that comes before a task's start, and repeats it if the disk made it fail. The disk
 * is examined rather than the error, because a runtime often cannot say why it failed.
 * @throws the step's error if it has another cause or the task must not wait; the signal's reason
 */
export async function waitingForDisk<T>(
  components: Pick<RunnerComponents, 'clock' | 'log' | 'disk' | 'waitsForDisk'>,
  progress: TaskProgress,
  signal: AbortSignal,
  step: () => Promise<T>,
): Promise<T> {
  const { clock, log, disk } = components
  const isFull = (): boolean => disk?.isFull() === true
  for (let failures = 0; ; failures += 1) {
    try {
      return await step()
    } catch (cause) {
      const wasFull = isFull()
      // An earlier attempt's save may have failed, and this attempt for another reason.
      const isSaveError = progress.saveError === cause
      if (signal.aborted || !(wasFull || isSaveError)) throw cause
      const error = wasFull ? diskFullError() : cause
      if (failures === 0)
        log.warn({ err: cause, task: progress.task.id }, 'a task cannot use the disk')
      do {
        if (!components.waitsForDisk(progress.record)) throw error
        progress.explainWait(`waiting to start: ${errorText(error)}`)
        await delay(clock, POLL_MS, signal)
      } while (isFull())
    }
  }
}

function diskFullError(): SwarmError {
  return new SwarmError('STORAGE_FULL', 'the disk is full; free space on the node')
}

/**
 * Whether a task should be rejected, so that another node runs it. That requires a leader that
 * knows about the full disk, and a task that has no volume or restart attempt to lose.
 */
export function shouldLeaveFullDisk(store: StoreView, { nodeId, slot, spec }: Task): boolean {
  if (store.get('nodes', nodeId)?.description.isDiskFull !== true) return false
  const { Condition: condition, MaxAttempts: attempts = 0 } = spec.RestartPolicy ?? {}
  if (slot === 0 || condition === 'none' || attempts > 0) return false
  if (spec.ContainerSpec.Mounts?.some(({ Type }) => Type === 'volume')) return false
  return store
    .list('nodes')
    .some(({ status, description }) => status.state === 'ready' && description.isDiskFull !== true)
}
