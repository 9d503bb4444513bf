/**
 * Confirms the release on trial once the daemon has been healthy for a while. Until then, it
 * records what is wrong, which becomes the reason if the launcher rolls the release back. It never
 * gives up, because a link or a quorum may return before the launcher's timeout.
 */
import { delay } from '../../base/clock.ts'
import { errorText } from '../../base/errors.ts'
import type { Installation } from '../../setup/trials/installation.ts'
import type { ClockAndLog } from '../../base/components.ts'

const CHECK_INTERVAL_MS = 250
const STABLE_MS_DEFAULT = 10_000

export interface MonitorComponents extends ClockAndLog {
  readonly installation: Pick<Installation, 'confirm' | 'noteProblem'>
  /** Returns what is wrong with the daemon, or undefined if it is healthy. */
  readonly findProblem: (signal: AbortSignal) => Promise<string | undefined>
}

/** Returns true once the release is confirmed, or false if `signal` aborts first. Never rejects. */
export async function confirmWhenHealthy(
  { clock, log, installation, findProblem }: MonitorComponents,
  signal: AbortSignal,
  stableMs = STABLE_MS_DEFAULT,
): Promise<boolean> {
  let healthySinceMs: number | undefined
  let lastError = ''
  while (!signal.aborted) {
    try {
      const problem = await findProblem(signal).catch(errorText)
      // A daemon that is stopping is not healthy, and that is not the reason for the rollback.
      signal.throwIfAborted()
      const nowMs = clock.monotonicMs()
      healthySinceMs = problem === undefined ? (healthySinceMs ?? nowMs) : undefined
      if (healthySinceMs !== undefined && nowMs - healthySinceMs >= stableMs) {
        await installation.confirm()
        log.info({}, 'confirmed the new release')
        return true
      }
      await installation.noteProblem(problem ?? 'it had not been healthy for long enough')
    } catch (error) {
      const err = errorText(error)
      if (error !== signal.reason && err !== lastError)
        log.error({ err }, 'could not record the trial')
      lastError = err
    }
    await Promise.allSettled([delay(clock, CHECK_INTERVAL_MS, signal)])
  }
  return false
}
