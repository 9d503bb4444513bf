/**
 * Decides whether one node of a pair runs its slot (docs/internals/standbys.md). It has no timers
 * and does no I/O, so the agent and the random worlds run the same code.
 *
 * ```
 *              primary absent for the delay          task is healthy: next turn
 *   standby ───────────────────────────────► trying ───────────────────────────► primary
 *      ▲                                        │                                   │
 *      └──── primary is back, or cable pulled ──┴────── hears of a later turn ──────┘
 * ```
 */
import { primaryIn, type Pair } from './specs/standby.ts'

export const HEARTBEAT_MS = 500
/** A partner's message describes the present for this long. */
export const SILENCE_MS = 2_500
/** After a boot, a primary waits this long to learn whether its partner has taken over. */
export const PRIMARY_BOOT_WAIT_MS = 10_000
/** After a boot, a standby with data waits this long, so that the boot order loses no writes. */
export const STANDBY_BOOT_WAIT_MS = 300_000
/** How long to wait for a silent partner whose containers are probably running. */
export const DAEMON_GRACE_MS = 120_000
/** Switch ports return one by one, so a node that was isolated waits at least this long. */
export const RECONNECT_WAIT_MS = 30_000
/** After the delay, a standby waits at most this long for a stuck primary's final copy. */
export const FINAL_COPY_WAIT_MS = 300_000
/** An upper bound on what the waits above add to the delay. */
export const EXTRA_WAIT_MAX_MS =
  Math.max(STANDBY_BOOT_WAIT_MS, FINAL_COPY_WAIT_MS) + DAEMON_GRACE_MS
/** A takeover needs a probe that began at most this long ago. */
const PROBE_AGE_MAX_MS = 6_000

/** A `stuck` task may run, but lacks something on its node. A task that is stopping is `idle`. */
export type Activity = 'idle' | 'stuck' | 'starting' | 'running'

export interface PairMessage {
  readonly id: string
  readonly turn: number
  readonly activity: Activity
  /** The ID of a request that the sender take over. */
  readonly request?: string | undefined
  /** The request for which the sender has stopped its task and made a final copy. */
  readonly granted?: string | undefined
  /** Set while the sender is stuck, and is still making a final copy. */
  readonly isCopying?: boolean | undefined
  /** Set while the sender's machine is shutting down. */
  readonly isLeaving?: boolean | undefined
}

/** The state of the network while the partner was silent. */
export interface Probe {
  readonly startedMs: number
  /** Whether anything else on the network between the two nodes answers. */
  readonly isConnected: boolean
  /** Whether the partner's machine answers, and its daemon is listening or is being restarted. */
  readonly isPartnerUp: boolean
}

/** A copy is `current` if it is complete and from the highest turn that the node has heard of. */
export type DataState = 'unneeded' | 'missing' | 'stale' | 'current'

export interface TakeoverRequest {
  readonly id: string
  readonly acceptsStale: boolean
}

export interface Situation {
  readonly activity: Activity
  readonly data: DataState
  readonly request?: TakeoverRequest | undefined
}

/** `await-partner` starts nothing, but leaves a running task alone. */
export type Verdict = 'run' | 'await-partner' | 'hand-over' | 'stand-by'

export class TakeoverRule {
  readonly #nodeId: string
  readonly #startedMs: number
  #pair: Pair
  #turn: number
  #heard: { readonly message: PairMessage; readonly atMs: number } | undefined
  #probe: Probe | undefined
  /** Since when this node has been watching without a sign that its partner can run the task. */
  #absentSinceMs: number
  /** When the silent partner was first found to be up. A boot loop does not move it. */
  #upSinceMs: number | undefined
  #isolatedMs = -Infinity
  /** It is not stored: by the time that this node is back, its partner may have run for days. */
  #isTrying = false
  /** The last request during which the partner was heard, and so can make a final copy. */
  #answeredRequest: string | undefined

  constructor(pair: Pair, own: { readonly nodeId: string; readonly turn: number }, nowMs: number) {
    this.#nodeId = own.nodeId
    this.#pair = pair
    this.#turn = own.turn
    this.#startedMs = nowMs
    this.#absentSinceMs = nowMs
    this.#learn(pair.turn, nowMs)
  }

  /** The caller must store it, and pass it to the constructor after a restart. */
  get turn(): number {
    return this.#turn
  }

  get isPrimary(): boolean {
    return primaryIn(this.#pair, this.#turn) === this.#nodeId
  }

  get isIsolated(): boolean {
    return this.#probe?.isConnected === false
  }

  /** Returns the partner's latest message, unless it is silent. */
  partner(nowMs: number): PairMessage | undefined {
    const heard = this.#heard
    return heard !== undefined && nowMs - heard.atMs < SILENCE_MS ? heard.message : undefined
  }

  /** Whether the caller should probe the network now. It starts after two missed heartbeats. */
  needsProbe(nowMs: number): boolean {
    if (!this.isPrimary) return nowMs - (this.#heard?.atMs ?? -Infinity) > 2 * HEARTBEAT_MS
    return this.#heard === undefined && nowMs - this.#startedMs < DAEMON_GRACE_MS
  }

  onRecorded(pair: Pair, nowMs: number): void {
    this.#pair = pair
    this.#learn(pair.turn, nowMs)
  }

  onMessage(message: PairMessage, nowMs: number): void {
    this.#learn(message.turn, nowMs)
    this.#heard = { message, atMs: nowMs }
    this.#probe = undefined
    this.#isolatedMs = -Infinity
    if (message.activity !== 'stuck') this.#restartWait(nowMs)
  }

  onProbe(probe: Probe, nowMs: number): void {
    if (probe.startedMs < (this.#heard?.atMs ?? -Infinity)) return
    this.#probe = probe
    if (probe.isPartnerUp) this.#upSinceMs ??= nowMs
    if (probe.isConnected) return
    this.#isolatedMs = nowMs
    this.#restartWait(nowMs)
  }

  /** Call it when this node was frozen, because the silence was then its own. */
  onStall(durationMs: number, nowMs: number): void {
    if (!this.#isTrying || durationMs >= PRIMARY_BOOT_WAIT_MS) this.#restartWait(nowMs)
  }

  /** Starts the next turn if this node has taken over. */
  decide(situation: Situation, nowMs: number): Verdict {
    if (this.isPrimary) return this.#decideAsPrimary(nowMs)
    const { activity, data } = situation
    const isUsable = data === 'unneeded' || data === 'current'
    if (isUsable && this.#isPrimaryGone(data, nowMs)) this.#isTrying = true
    const mayRun =
      this.#isTrying || this.#isRequested(situation, nowMs) || this.#runsAlone(situation, nowMs)
    if (!mayRun) return 'stand-by'
    if (activity === 'running') this.#learn(this.#turn + 1, nowMs)
    return 'run'
  }

  #decideAsPrimary(nowMs: number): Verdict {
    const partner = this.partner(nowMs)
    if (partner?.turn === this.#turn && partner.request !== undefined) return 'hand-over'
    const waitMs = this.#probe?.isPartnerUp === true ? DAEMON_GRACE_MS : PRIMARY_BOOT_WAIT_MS
    return this.#heard === undefined && nowMs - this.#startedMs < waitMs ? 'await-partner' : 'run'
  }

  #isPrimaryGone(data: DataState, nowMs: number): boolean {
    const overdueMs = nowMs - this.#absentSinceMs - this.#pair.delayMs
    if (overdueMs < 0) return false
    const partner = this.partner(nowMs)
    if (partner !== undefined) return partner.isCopying !== true || overdueMs >= FINAL_COPY_WAIT_MS
    const probe = this.#probe
    if (probe === undefined || nowMs - probe.startedMs > PROBE_AGE_MAX_MS) return false
    if (nowMs - this.#isolatedMs < RECONNECT_WAIT_MS) return false
    const isBooting = this.#heard === undefined && nowMs - this.#startedMs < STANDBY_BOOT_WAIT_MS
    if (isBooting && data !== 'unneeded') return false
    return !probe.isPartnerUp || nowMs - (this.#upSinceMs ?? nowMs) >= DAEMON_GRACE_MS
  }

  #isRequested({ request, data }: Situation, nowMs: number): boolean {
    if (request === undefined || data === 'missing') return false
    if (data === 'stale' && !request.acceptsStale) return false
    if (this.partner(nowMs) !== undefined) this.#answeredRequest = request.id
    if (request.acceptsStale || this.#answeredRequest !== request.id) return true
    return this.#heard?.message.granted === request.id
  }

  /** Without data, the only running task need not stop for one that has yet to start. */
  #runsAlone({ activity, data }: Situation, nowMs: number): boolean {
    if (activity !== 'running' || data !== 'unneeded') return false
    const partner = this.partner(nowMs)
    return partner?.turn === this.#turn && partner.activity !== 'running'
  }

  #learn(turn: number, nowMs: number): void {
    if (turn <= this.#turn) return
    this.#turn = turn
    this.#restartWait(nowMs)
  }

  #restartWait(nowMs: number): void {
    this.#absentSinceMs = nowMs
    this.#upSinceMs = undefined
    this.#isTrying = false
  }
}
