/** A simulated copy from a primary to its standby. A fault can end it after any of its steps. */
import type { TakeoverRule } from '../takeover-rule.ts'
import type { PairMachine } from './pair-machine.ts'

/** Each step takes a round trip, so no heartbeat from before the snapshot follows the copy. */
const STEP_MS = 1_000
const STEPS = ['install', 'confirm', 'acknowledge'] as const

export const COPY_DURATION_MS = STEPS.length * STEP_MS

export class PairCopy {
  readonly from: PairMachine
  readonly to: PairMachine
  readonly id: string
  readonly startedMs: number
  readonly turn: number
  /** The request for which this is the final copy. */
  readonly request: string | undefined
  /** The source's own rows at the snapshot. */
  readonly rows: number
  readonly volume: PairMachine['volume']

  /** Takes the snapshot. */
  constructor(from: PairMachine, to: PairMachine, rule: TakeoverRule, nowMs: number) {
    this.from = from
    this.to = to
    this.id = String(nowMs)
    this.startedMs = nowMs
    this.turn = rule.turn
    this.request = from.verdict === 'yield' ? rule.partner(nowMs)?.request : undefined
    this.rows = from.ownRows
    this.volume = from.volume
    rule.onSnapshot()
    rule.onSnapshotTaken(this.id)
  }

  stepAt(nowMs: number): (typeof STEPS)[number] | undefined {
    return STEPS[(nowMs - this.startedMs) / STEP_MS - 1]
  }

  /** The standby has the data now, but its record still describes the previous copy. */
  install(): void {
    this.from.ownRows -= this.rows
    this.to.ownRows = 0
    this.to.copyId = this.id
  }

  confirm(nowMs: number): void {
    this.to.volume = this.volume
    this.to.rule?.onCopied(nowMs)
    this.to.reportCopy()
  }

  acknowledge(nowMs: number): void {
    this.from.granted = this.request
    this.from.rule?.onCopied(nowMs)
  }
}
