/**
 * Restarts this node's swarm member after a failure, retrying until the cause has cleared: for
 * example, until the disk has space again, the machine has its address back, or another program has
 * released a port. Each attempt starts from what is on disk, as the daemon does at start-up; no
 * state of the failed member is reused.
 *
 * Three errors are not retried. After STORAGE_CORRUPT the node's Raft state may be lost, so it must
 * not vote until an operator has intervened (`docs/guides/troubleshooting.md`), and reopening the
 * database could rewrite files that are needed for recovery. NEWER_FORMAT requires a newer release,
 * and LOCKED requires the unlock key. Everything else is retried, just as a supervisor would
 * restart the daemon.
 */
import { ERROR_CODES, SwarmError, errorText, isSwarmError, type ErrorCode } from '../base/errors.ts'
import { BufferedLogger } from '../base/buffered-logger.ts'
import type { Logger } from '../base/log.ts'
import { RetryLoop } from '../base/retry-loop.ts'
import { RESUME_BACKOFF_MAX_MS, RESUME_BACKOFF_MIN_MS, RESUME_STABLE_MS } from './limits.ts'
import type { OnHostChange } from './self-report.ts'
import type { BaseComponents } from '../base/components.ts'

const BACKOFF = { backoffMinMs: RESUME_BACKOFF_MIN_MS, backoffMaxMs: RESUME_BACKOFF_MAX_MS }

/** Errors that require an operator. */
const PERMANENT_CODES: ReadonlySet<ErrorCode> = new Set([
  'STORAGE_CORRUPT',
  'NEWER_FORMAT',
  'LOCKED',
])

const REJOIN_ADVICE =
  'if the other managers have a quorum, run `skein swarm leave --force` here and join again'

/** Whether the failure can clear without an operator. */
export function isTransient(failure: SwarmError): boolean {
  return !PERMANENT_CODES.has(failure.code)
}

/** Builds a user-facing error from `summary`, its cause, and what happens next. */
export function outageError(summary: string, cause: unknown): SwarmError {
  const failure = isSwarmError(cause) ? cause : new SwarmError('INTERNAL', errorText(cause))
  const next = isTransient(failure) ? ' (this node keeps trying)' : `: ${ERROR_CODES[failure.code]}`
  const remedy = failure.code === 'STORAGE_CORRUPT' ? ` (${REJOIN_ADVICE})` : ''
  return new SwarmError(failure.code, `${summary}${next}${remedy}`, { cause })
}

interface Components extends BaseComponents {
  readonly onHostChange?: OnHostChange
}

/** The operation that is retried. */
interface Resumable {
  /** Whether this node's member has failed with an error that may be transient. */
  isNeeded(): boolean
  /**
   * Makes one attempt, and must handle its own operational errors. Output to `log` is dropped if
   * the attempt fails with a cause that has already been logged.
   */
  attempt(log: Logger): Promise<void>
}

/** Schedules the attempts to resume this node's membership. */
export class Resumption {
  readonly #components: Components
  readonly #loop: RetryLoop
  readonly #unsubscribe: (() => void) | undefined
  /** Causes already logged during this outage, so that an intermittent cause is logged once. */
  readonly #loggedCauses = new Set<string>()
  /** When the membership was last resumed, in monotonic milliseconds. */
  #resumedAtMs: number | undefined
  /** Number of `suspendFor` calls in progress. */
  #suspensions = 0

  constructor(components: Components, operation: Resumable) {
    this.#components = components
    this.#loop = new RetryLoop(components, BACKOFF, {
      isNeeded: () => this.#suspensions === 0 && operation.isNeeded(),
      attempt: async () => {
        const log = new BufferedLogger(components.log)
        const loggedBefore = this.#loggedCauses.size
        await operation.attempt(log)
        const isRepeat = operation.isNeeded() && this.#loggedCauses.size === loggedBefore
        log.settle(!isRepeat)
      },
    })
    this.#unsubscribe = components.onHostChange?.(() => this.#loop.nudge())
  }

  /**
   * Records that the membership failed or could not be resumed. Logs each cause once and schedules
   * the next attempt.
   */
  failed(failure: SwarmError): void {
    const { clock, log } = this.#components
    const cause = causeKey(failure)
    if (!this.#loggedCauses.has(cause)) {
      log.error({ code: failure.code, err: failure }, 'this node is not participating in the swarm')
    }
    this.#loggedCauses.add(cause)
    const lastedMs = clock.monotonicMs() - (this.#resumedAtMs ?? clock.monotonicMs())
    this.#resumedAtMs = undefined
    if (lastedMs >= RESUME_STABLE_MS) this.#loop.restart(RESUME_BACKOFF_MIN_MS)
    else this.#loop.failed()
  }

  /** Records that the membership was resumed. */
  succeeded(): void {
    this.#loggedCauses.clear()
    this.#resumedAtMs = this.#components.clock.monotonicMs()
  }

  /** Waits for the current attempt, then runs `operation` with further attempts suspended. */
  async suspendFor<T>(operation: () => Promise<T>): Promise<T> {
    this.#suspensions += 1
    this.#loop.pause()
    try {
      await this.#loop.settled()
      return await operation()
    } finally {
      this.#suspensions -= 1
      this.#loop.nudge()
    }
  }

  /** Waits for the current attempt and cancels all further attempts and timers. */
  async stop(): Promise<void> {
    this.#unsubscribe?.()
    this.#loop.stop()
    await this.#loop.settled()
  }
}

/**
 * Returns a key that identifies the cause: the error text without its numbers. A full disk counts
 * as one cause, regardless of which operation failed.
 */
export function causeKey(failure: SwarmError): string {
  return failure.code === 'STORAGE_FULL' ? failure.code : errorText(failure).replaceAll(/\d+/g, '')
}
