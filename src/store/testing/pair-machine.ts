/** A simulated machine of a pair: its power, cable, daemon, container and volume. */
import type { Pair } from '../specs/standby.ts'
import { TakeoverRule, type DataState, type PairMessage } from '../takeover-rule.ts'
import type { Activity, Probe, TakeoverRequest, Verdict } from '../takeover-rule.ts'

export class PairMachine {
  readonly id: string
  isOn = true
  isPlugged = true
  isBroken = false
  frozenSinceMs: number | undefined
  /** Undefined while the daemon is down. */
  rule: TakeoverRule | undefined
  /** The pair as this machine's replica has it. */
  recorded: Pair
  savedTurn = 0
  verdict: Verdict = 'stand-by'
  activity: Activity = 'idle'
  healthyAtMs = 0
  starts = 0
  request: TakeoverRequest | undefined
  granted: string | undefined
  hasStopNotice = false
  pendingProbe: (Probe & { readonly doneMs: number }) | undefined
  /** The turn in which the volume was last written or copied, and the time of its last write. */
  volume: { readonly turn: number; readonly writtenMs: number } | undefined

  constructor(id: string, pair: Pair) {
    this.id = id
    this.recorded = pair
    this.startDaemon(0)
  }

  /** The rule, unless the daemon is down or frozen. */
  get awake(): TakeoverRule | undefined {
    return this.frozenSinceMs === undefined ? this.rule : undefined
  }

  startDaemon(nowMs: number): void {
    this.isOn = true
    this.rule ??= new TakeoverRule(this.recorded, { nodeId: this.id, turn: this.savedTurn }, nowMs)
  }

  stopDaemon(): void {
    this.rule = this.frozenSinceMs = this.request = this.granted = this.pendingProbe = undefined
    this.hasStopNotice = false
  }

  cutPower(): void {
    this.stopDaemon()
    this.isOn = false
    this.activity = 'idle'
  }

  thaw(nowMs: number): void {
    if (this.frozenSinceMs !== undefined) this.rule?.onStall(nowMs - this.frozenSinceMs, nowMs)
    this.frozenSinceMs = undefined
  }

  dataState({ turn }: TakeoverRule): DataState {
    if (this.volume === undefined) return 'missing'
    return this.volume.turn >= turn ? 'current' : 'stale'
  }

  message({ turn }: TakeoverRule): PairMessage {
    const { recorded, activity, request, granted } = this
    return { id: recorded.id, turn, activity, request: request?.id, granted }
  }
}
