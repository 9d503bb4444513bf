/** A simulated machine of a pair: its power, cable, daemon, keeper, container and volume. */
import type { Pair } from '../specs/standby.ts'
import { TakeoverRule, type DataState, type PairMessage } from '../takeover-rule.ts'
import type { Activity, Probe, RuleMemory, TakeoverRequest, Verdict } from '../takeover-rule.ts'

export class PairMachine {
  readonly id: string
  isOn = true
  isPlugged = true
  /** Whether its switch is cut off, so that it reaches only its neighbours. */
  isCutOff = false
  isBroken = false
  /** Whether its container is frozen. */
  isPaused = false
  /** Whether it behaves like release 0.4.0, which has no figures and no answering keeper. */
  isOldRelease = false
  frozenSinceMs: number | undefined
  /** Undefined while the daemon is down. */
  rule: TakeoverRule | undefined
  /** The pair as this machine's replica has it. */
  recorded: Pair
  saved: RuleMemory = { turn: 0 }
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
  /** The snapshot in the volume, until a task starts on it. */
  copyId: string | undefined
  /** The rows that only this machine has. Each one is a client's request. */
  ownRows = 0
  /** The requests that the kernel has counted, and the daemon has not read yet. */
  unreadRequests = 0
  /** The requests that the daemon has read in its last step, and has yet to store. */
  unsavedRequests = 0
  /** The unread and unsaved requests that faults have erased since the last copy. */
  erasedRequests = 0
  daemonStarts = 0

  constructor(id: string, pair: Pair) {
    this.id = id
    this.recorded = pair
    this.startDaemon(0)
  }

  /** The rule, unless the daemon is down or frozen. */
  get awake(): TakeoverRule | undefined {
    return this.frozenSinceMs === undefined ? this.rule : undefined
  }

  get isReachable(): boolean {
    return this.isOn && this.isPlugged && !this.isCutOff
  }

  get isServing(): boolean {
    return this.activity === 'running' && !this.isPaused
  }

  startDaemon(nowMs: number): void {
    this.isOn = true
    if (this.rule !== undefined) return
    this.rule = new TakeoverRule(this.recorded, { ...this.saved, nodeId: this.id }, nowMs)
    if (this.activity !== 'idle') this.rule.onCountersFound()
    this.daemonStarts += 1
  }

  stopDaemon(): void {
    this.rule = this.frozenSinceMs = this.request = this.granted = this.pendingProbe = undefined
    this.hasStopNotice = false
    this.erasedRequests += this.unsavedRequests
    this.unsavedRequests = 0
  }

  cutPower(): void {
    this.stopDaemon()
    this.isOn = this.isPaused = false
    this.activity = 'idle'
    this.erasedRequests += this.unreadRequests
    this.unreadRequests = 0
  }

  thaw(nowMs: number): void {
    if (this.frozenSinceMs !== undefined) this.rule?.onStall(nowMs - this.frozenSinceMs, nowMs)
    this.frozenSinceMs = undefined
  }

  reportCopy(): void {
    if (this.copyId !== undefined) this.rule?.onCopyFound(this.copyId)
  }

  dataState({ turn }: TakeoverRule): DataState {
    if (this.volume === undefined) return 'missing'
    return this.volume.turn >= turn ? 'current' : 'stale'
  }

  message({ turn, figures }: TakeoverRule): PairMessage {
    const { recorded, activity, request, granted } = this
    const message = { id: recorded.id, turn, activity, request: request?.id, granted }
    return this.isOldRelease ? message : { ...message, ...figures }
  }
}
