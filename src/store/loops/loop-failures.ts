/** The error policy of all loops: which failures are logged, reported in `status`, or fatal. */
import { AssertionError } from '../../base/assert.ts'
import { errorText, isSwarmError, systemErrorCode } from '../../base/errors.ts'
import { truncate } from '../../base/wording.ts'
import type { FailingLoop } from '../tables/nodes.ts'
import type { Loop } from './loop.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** A loop is reported once it has failed for this long without a successful pass. */
export const LASTING_FAILURE_MS = 30_000

/** All loops may fail together, and a node's description has a size limit. */
const ERROR_LENGTH_MAX = 400

export interface FailureComponents extends ClockAndLog {
  readonly raft: { readonly leader: string | undefined }
  readonly onFailingChange: () => void
}

/** The consecutive failures of one loop. */
export class LoopFailures {
  readonly #components: FailureComponents
  readonly #loop: Loop
  #sinceMs: number | undefined
  #loggedText: string | undefined
  count = 0
  /** It is replicated, so it keeps its first error instead of changing with every attempt. */
  lasting: FailingLoop | undefined

  constructor(components: FailureComponents, loop: Loop) {
    this.#components = components
    this.#loop = loop
  }

  add(error: unknown): void {
    const { clock, log, onFailingChange } = this.#components
    const { name } = this.#loop
    this.count += 1
    if (this.#isLeaderLoss(error)) {
      this.#sinceMs = undefined
      return log.debug({ loop: name, err: error }, 'a loop is waiting for a leader')
    }
    this.log(error)
    this.#sinceMs ??= clock.monotonicMs()
    if (this.lasting || clock.monotonicMs() - this.#sinceMs < LASTING_FAILURE_MS) return
    this.lasting = { name, error: reportedText(error) }
    onFailingChange()
  }

  clear(outcome: 'recovered' | 'stopped'): void {
    this.count = 0
    this.#sinceMs = this.#loggedText = undefined
    if (this.lasting === undefined) return
    this.lasting = undefined
    this.#components.log.info({ loop: this.#loop.name, outcome }, 'a loop is no longer retrying')
    this.#components.onFailingChange()
  }

  /** Logs an error unless it repeats the last one. A core loop's assertion ends the process. */
  log(error: unknown): void {
    const { log } = this.#components
    const fields = { loop: this.#loop.name, err: error }
    if (errorText(error) === this.#loggedText) return
    this.#loggedText = errorText(error)
    if (isSwarmError(error, 'OUT_OF_SEQUENCE', 'ALREADY_EXISTS'))
      log.debug(fields, 'a loop lost a race; retrying')
    else if (isOperatingError(error)) log.warn(fields, 'a loop failed; retrying')
    else log.error(fields, 'a loop failed unexpectedly')
    if (this.#loop.isCore !== true || !(error instanceof AssertionError)) return
    queueMicrotask(() => {
      throw error
    })
  }

  /** `status` already reports a missing leader, and no loop can write without one. */
  #isLeaderLoss(error: unknown): boolean {
    if (!isSwarmError(error)) return false
    if (['NOT_LEADER', 'NO_LEADER', 'SHUTTING_DOWN'].includes(error.code)) return true
    const isUnanswered = error.code === 'TIMED_OUT' || error.code === 'UNAVAILABLE'
    return isUnanswered && this.#components.raft.leader === undefined
  }
}

function reportedText(error: unknown): string {
  // A bug's message may quote any value, including a secret, so it is only logged.
  if (!isOperatingError(error)) return `unexpected ${error instanceof Error ? error.name : 'error'}`
  // Half a surrogate pair changes when it is encoded, so the node would repeat its report forever.
  return truncate(errorText(error), ERROR_LENGTH_MAX).toWellFormed()
}

export function isOperatingError(error: unknown): boolean {
  // Node's errors for invalid arguments also have a code.
  if (error instanceof TypeError || error instanceof RangeError) return false
  return isSwarmError(error) || systemErrorCode(error) !== undefined
}
