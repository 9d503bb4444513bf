/**
 * Resumes a membership that failed, retrying until it works: until the disk has space again, the
 * machine has its address, or another program has released a port. Each attempt does what a daemon
 * does when it starts, from what is on disk; no state of the failed member is reused.
 *
 * Except after STORAGE_CORRUPT: what this node promised may be lost, so it must not vote again
 * before an operator has decided (`docs/guides/troubleshooting.md`), and each opening would let the
 * database rewrite files that may be needed for that. And after NEWER_FORMAT, which needs another
 * release, and LOCKED, which needs the unlock key. Everything else is retried, as a supervisor
 * would by starting the daemon again.
 */
import type { Clock } from '../base/clock.ts'
import { ERROR_CODES, SwarmError, errorText, isSwarmError } from '../base/errors.ts'
import type { ErrorCode } from '../base/errors.ts'
import { BufferedLogger } from '../base/buffered-logger.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import { RetryLoop } from '../base/retry-loop.ts'
import { RESUME_BACKOFF_MAX_MS, RESUME_BACKOFF_MIN_MS, RESUME_STABLE_MS } from './limits.ts'
import type { OnHostChange } from './self-report.ts'

const TIMERS = { backoffMinMs: RESUME_BACKOFF_MIN_MS, backoffMaxMs: RESUME_BACKOFF_MAX_MS }

/** What only an operator can help with. */
const FINAL: ReadonlySet<ErrorCode> = new Set(['STORAGE_CORRUPT', 'NEWER_FORMAT', 'LOCKED'])

/** Whether what ended a membership may pass without an operator. */
export function mayPass(failure: SwarmError): boolean {
  return !FINAL.has(failure.code)
}

/** `what` happened for `cause`, and what comes next; for people. */
export function outage(what: string, cause: unknown): SwarmError {
  const failure = isSwarmError(cause) ? cause : new SwarmError('INTERNAL', errorText(cause))
  const next = mayPass(failure) ? ' (this node keeps trying)' : `: ${ERROR_CODES[failure.code]}`
  return new SwarmError(failure.code, `${what}${next}`, { cause })
}

interface Components {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly onHostChange?: OnHostChange
}

/** What is tried. */
interface ResumedWork {
  /** Whether this node has a membership that failed, and may pass. */
  wanted(): boolean
  /** Handles every operating error itself. What `log` gets is dropped when it is nothing new. */
  attempt(log: Logger): Promise<void>
}

/** The attempts of one node. */
export class Resumption {
  readonly #components: Components
  readonly #loop: RetryLoop
  readonly #undo: (() => void) | undefined
  /** Causes of the present outage that the log has; a cause that comes and goes is said once. */
  readonly #told = new Set<string>()
  /** When the membership was taken up last, monotonic milliseconds. */
  #sinceMs: number | undefined
  /** How many callers of `suspendFor` want no attempts now. */
  #holds = 0

  constructor(components: Components, work: ResumedWork) {
    this.#components = components
    this.#loop = new RetryLoop(components, TIMERS, {
      isNeeded: () => this.#holds === 0 && work.wanted(),
      attempt: async () => {
        const log = new BufferedLogger(components.log)
        const toldBefore = this.#told.size
        await work.attempt(log)
        const isSameAgain = work.wanted() && this.#told.size === toldBefore
        log.settle(!isSameAgain)
      },
    })
    this.#undo = components.onHostChange?.(() => this.#loop.nudge())
  }

  /** The membership ended, or was not taken up: says so once, and plans the next attempt. */
  failed(failure: SwarmError): void {
    const { clock, log } = this.#components
    const cause = causeOf(failure)
    if (!this.#told.has(cause)) {
      log.error(
        { code: failure.code, err: errorText(failure) },
        'this node does not take part in the swarm',
      )
    }
    this.#told.add(cause)
    const lastedMs = clock.monotonicMs() - (this.#sinceMs ?? clock.monotonicMs())
    this.#sinceMs = undefined
    if (lastedMs >= RESUME_STABLE_MS) this.#loop.restart(RESUME_BACKOFF_MIN_MS)
    else this.#loop.failed()
  }

  /** The membership was taken up. */
  succeeded(): void {
    this.#told.clear()
    this.#sinceMs = this.#components.clock.monotonicMs()
  }

  /** Runs `work` when no attempt is under way, and begins none meanwhile. */
  async suspendFor<T>(work: () => Promise<T>): Promise<T> {
    this.#holds += 1
    this.#loop.pause()
    try {
      await this.#loop.settled()
      return await work()
    } finally {
      this.#holds -= 1
      this.#loop.nudge()
    }
  }

  /** Waits for the attempt under way; no other one follows, and no timer is left. */
  async stop(): Promise<void> {
    this.#undo?.()
    this.#loop.stop()
    await this.#loop.settled()
  }
}

/** A full disk is one cause, whatever met it first; else the text without its figures is. */
function causeOf(failure: SwarmError): string {
  return failure.code === 'STORAGE_FULL' ? failure.code : errorText(failure).replaceAll(/\d+/g, '')
}
