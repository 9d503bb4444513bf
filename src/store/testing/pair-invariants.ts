/**
 * The invariants of a pair that hold whatever happens (docs/internals/slot.md#standbys). They are
 * judged by what the simulated machines and their clients really did, and not by the rule's own
 * figures.
 */
import assert from 'node:assert/strict'
import type { PairMachine } from './pair-machine.ts'

const MINUTE_MS = 60_000
/** The time for a probe to notice a change. */
const NOTICE_MS = 8_000
/** The rows by which the figures may be off, because they are stored and sent with a delay. */
const SLACK_ROWS = 12
const SLACK_FACTOR = 1.25

/** The recent past of one machine. */
interface History {
  /** The last time at which its partner could not have seen it serving. */
  unseenMs: number
  /** The last time at which it did not answer its partner at all, or did through its daemon. */
  notMerelyUpMs: number
  /** The machine's rows from just after a copy, whose number neither node stores. */
  unstoredRows: number
  /** The number of its daemon's starts at the last copy. */
  daemonStarts: number
  /** Set if its task could not start, so that its branch was of no use. */
  wasBroken: boolean
}

export class PairInvariants {
  readonly #histories = new Map<PairMachine, History>()
  #copiedMs = 0

  onStep(machine: PairMachine, path: { exists: boolean; isLinked: boolean }, nowMs: number): void {
    const history = this.#historyOf(machine)
    if (!path.exists || !machine.isServing) history.unseenMs = nowMs
    if (!path.exists || path.isLinked) history.notMerelyUpMs = nowMs
    if (path.isLinked && nowMs - this.#copiedMs <= 2 * MINUTE_MS)
      history.unstoredRows = machine.ownRows
    history.wasBroken ||= machine.isBroken
  }

  /** Call it when a standby starts without a request, while its partner is silent. */
  onTakeover(
    partner: PairMachine,
    copy: { isOld: boolean; waitedMs: number },
    nowMs: number,
  ): void {
    const { unseenMs, notMerelyUpMs } = this.#historyOf(partner)
    assert(nowMs - unseenMs < NOTICE_MS, 'a takeover from a container that is serving')
    const upMs = nowMs - notMerelyUpMs
    const hasAnswered = upMs >= NOTICE_MS && copy.waitedMs < 2 * MINUTE_MS
    assert(!hasAnswered, 'a takeover within two minutes from a machine that answers')
    assert(!copy.isOld || copy.waitedMs >= 15 * MINUTE_MS, 'an early start on an old copy')
  }

  /** Call it when a machine has taken a turn. */
  onTurn(isRollbackReported: boolean, partner: PairMachine): void {
    assert(isRollbackReported || partner.ownRows === 0, 'rows left the service without a report')
  }

  /** Call it before a copy replaces the data of `to`. */
  onCopy(from: PairMachine, to: PairMachine, nowMs: number): void {
    const history = this.#historyOf(to)
    const haveForgotten = [from, to].every((each) => {
      return each.daemonStarts > this.#historyOf(each).daemonStarts
    })
    const rows = to.ownRows - to.erasedRequests - (haveForgotten ? history.unstoredRows : 0)
    // The requests from a time without a daemon are only estimated after a power cut.
    const isEstimated = (from.rule?.figures.use?.uncountedMs ?? 0) > 0
    const isKnown = !history.wasBroken && !isEstimated
    assert(
      !isKnown || rows <= from.ownRows * SLACK_FACTOR + SLACK_ROWS,
      `a branch with ${from.ownRows} rows replaced one with ${to.ownRows}`,
    )
    this.#copiedMs = nowMs
    for (const each of [from, to]) {
      const reset = { unstoredRows: 0, daemonStarts: each.daemonStarts, wasBroken: false }
      Object.assign(this.#historyOf(each), reset)
      each.erasedRequests = 0
    }
  }

  #historyOf(machine: PairMachine): History {
    const history = this.#histories.get(machine) ?? {
      unseenMs: 0,
      notMerelyUpMs: 0,
      unstoredRows: 0,
      daemonStarts: 1,
      wasBroken: false,
    }
    this.#histories.set(machine, history)
    return history
  }
}
