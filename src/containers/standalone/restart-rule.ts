/**
 * When a container of this node alone is started again after its end. Source: moby
 * `restartmanager/restartmanager.go`, in its behaviour.
 */
import { backoffMs } from '../../base/backoff.ts'
import type { ContainerRestartPolicy } from '../../runtime/standalone-container.ts'

/** The first delay, which doubles with each start up to the last, milliseconds. */
const DELAY_MS_MIN = 100
const DELAY_MS_MAX = 60_000
/** Who ran for so long, milliseconds, begins with the first delay again. */
const STEADY_MS = 10_000

/** A run that is over. */
interface EndedRun {
  readonly exitCode: number
  /** Undefined: nobody watched all of it. */
  readonly ranMs: number | undefined
  /** By its policy, before this run. */
  readonly restartCount: number
  /** Before this run; 0: none. */
  readonly delayMs: number
}

/** Milliseconds until it is started again; undefined: it is not. */
export function delayToRestart(policy: ContainerRestartPolicy, run: EndedRun): number | undefined {
  if (policy.name === 'no') return undefined
  if (policy.name === 'on-failure') {
    const { attemptsMax: most } = policy
    if (run.exitCode === 0 || (most > 0 && run.restartCount >= most)) return undefined
  }
  const isSteady = run.ranMs === undefined || run.ranMs >= STEADY_MS
  if (isSteady || run.delayMs === 0) return DELAY_MS_MIN
  return backoffMs(1, { minMs: run.delayMs, maxMs: DELAY_MS_MAX })
}
