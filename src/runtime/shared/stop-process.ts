/** Stops a task: sends its stop signal, waits for the grace period, then sends SIGKILL. */
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { signalNumber } from '../../formats/signals.ts'
import type { ContainerSpec } from '../../store/specs/spec.ts'
import { waitForExit } from './exit-watch.ts'
import type { TaskFiles } from './task-files.ts'
import type { StopRequest } from '../executor.ts'
import { NS_PER_MS } from '../../base/numbers.ts'

export const SIGKILL = 9
/** Default time between the stop signal and SIGKILL, as in Docker. */
const GRACE_MS_DEFAULT = 10_000

/** Returns the time that a task has to exit. As in Docker, a negative period means no limit. */
export function stopGraceMs({ StopGracePeriod: graceNs }: ContainerSpec): number {
  if (graceNs === undefined) return GRACE_MS_DEFAULT
  return graceNs < 0 ? Infinity : graceNs / NS_PER_MS
}

/** The inverse of `stopGraceMs`. A task's record is JSON, which cannot hold `Infinity`. */
export function toGracePeriod(graceMs: number): number {
  return (graceMs === Infinity ? -1_000 : graceMs) * NS_PER_MS
}

/** `send` delivers a signal and returns whether the process still existed. */
interface ProcessStopRequest extends StopRequest {
  readonly send: (signal: number) => boolean | Promise<boolean>
  readonly wasResumed?: boolean
}

/** Stops a task and resolves once it has exited. */
export async function stopTask(
  files: TaskFiles,
  clock: Clock,
  request: ProcessStopRequest,
): Promise<void> {
  if ((await files.readExit()) !== undefined) return
  const send = async (signal: number): Promise<boolean> => {
    const wasDelivered = await request.send(signal)
    if (wasDelivered) request.onSignal?.(signal, signal !== SIGKILL && request.wasResumed === true)
    return wasDelivered
  }
  const stopSignal = signalNumber(request.signalName)
  if (stopSignal !== SIGKILL && (await send(stopSignal)) && request.graceMs > 0) {
    if (await exitsWithin(files, clock, request.graceMs)) return
  }
  await send(SIGKILL)
  await waitForExit(files, clock, new AbortController().signal)
}

async function exitsWithin(files: TaskFiles, clock: Clock, graceMs: number): Promise<boolean> {
  const controller = new AbortController()
  const timer = clock.after(graceMs, () => controller.abort())
  try {
    await waitForExit(files, clock, controller.signal)
    return true
  } catch (error) {
    if (controller.signal.aborted && (isSwarmError(error, 'ABORTED') || isAbortError(error))) {
      return false
    }
    throw error
  } finally {
    timer.cancel()
  }
}

function isAbortError(error: unknown): boolean {
  return error instanceof Error && error.name === 'AbortError'
}
