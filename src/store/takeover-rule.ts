/**
 * Decides whether one node of a pair runs its slot (docs/internals/slot.md#standbys). It has no
 * timers and does no I/O, so the agent and the random worlds run the same code.
 *
 * ```
 *              primary absent for the delay,
 *              or own branch was used more           task is healthy: next turn
 *   standby ───────────────────────────────► trying ───────────────────────────► primary
 *      ▲                                        │                                   │
 *      └──── primary is back, or cable pulled ──┴────── hears of a later turn ──────┘
 * ```
 */
import { BranchLedger } from './branch-ledger.ts'
import { UNUSED, outweighs, type BranchFigures, type BranchUse } from './branch-use.ts'
import { primaryIn, type Pair } from './specs/standby.ts'

export const HEARTBEAT_MS = 500
/** A partner's message describes the present for this long. */
export const SILENCE_MS = 2_500
/** After a boot, a primary waits this long to learn whether its partner has taken over. */
export const PRIMARY_BOOT_WAIT_MS = 10_000
/** After a boot, a standby with data waits this long, so that the boot order loses no writes. */
export const STANDBY_BOOT_WAIT_MS = 300_000
/** How long to wait for a machine that answers, but does not confirm that its task is running. */
export const DAEMON_GRACE_MS = 120_000
/** Switch ports return one by one, so a node that was isolated waits at least this long. */
export const RECONNECT_WAIT_MS = 30_000
/** After the delay, a standby waits at most this long for a stuck primary's final copy. */
export const FINAL_COPY_WAIT_MS = 300_000
/** After the delay, a standby with an old copy gives the primary this long to return. */
export const OLD_COPY_WAIT_MS = 900_000
/** An upper bound on what the waits above add to the delay. */
export const EXTRA_WAIT_MAX_MS = OLD_COPY_WAIT_MS + DAEMON_GRACE_MS
/** How long a standby tries to relieve a primary that is shutting down or drained. */
export const RELIEF_TIMEOUT_MS = 300_000
/** A branch that was used more gives way if its task is not healthy after this long. */
const CONTEST_MAX_MS = 600_000
/** How often a primary without a partner checks that it is still on the LAN. */
const LAN_CHECK_MS = 4_000
/** A takeover needs a probe that began at most this long ago. */
const PROBE_AGE_MAX_MS = 6_000

/** A `stuck` task may run, but lacks something on its node. A task that is stopping is `idle`. */
export type Activity = 'idle' | 'stuck' | 'starting' | 'running'

export interface PairMessage extends BranchFigures {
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
  /** Whether the partner's machine has refused the connection. */
  readonly isPartnerRefusing?: boolean
  /** Whether the partner's keeper has confirmed that the task is running and not frozen. */
  readonly isPartnerServing?: boolean
}

/** A copy is `current` if it is complete and from the highest turn that the node has heard of. */
export type DataState = 'unneeded' | 'missing' | 'stale' | 'current'

export interface TakeoverRequest {
  readonly id: string
  readonly acceptsStale: boolean
  /** Set if no operator has made the request, so that it must not displace a silent primary. */
  readonly needsGrant?: boolean | undefined
}

export interface Situation {
  readonly activity: Activity
  readonly data: DataState
  readonly isCopyOld?: boolean | undefined
  /** Undefined if a deposed primary's volumes differ from the last copy, or may do. */
  readonly ownWrites?: 'unchecked' | 'none' | undefined
  /** Set while the node does not know its task yet, and so cannot judge its data. */
  readonly isLoading?: boolean | undefined
  readonly request?: TakeoverRequest | undefined
}

/** The state to keep across a restart. */
export interface RuleMemory extends BranchFigures {
  readonly turn: number
  /** Set if the partner runs release 0.4.0, with which only the turns count. */
  readonly hasOldPartner?: boolean | undefined
}

/**
 * `await-partner` starts nothing, but leaves a running task alone. `yield` stops the primary's task
 * for a requested takeover.
 */
export type Verdict = 'run' | 'await-partner' | 'yield' | 'stand-by'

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
  /** The last request that waits for a final copy, as any does once the partner has been heard. */
  #answeredRequest: string | undefined
  readonly #ledger: BranchLedger
  #hasOldPartner: boolean
  /** When the partner last gave a sign of life, or this node started. */
  #silentSinceMs: number
  /** Since when, in this turn, this node's branch has outweighed the primary's. */
  #contestSinceMs: number | undefined
  #isContesting = false
  #runsOwnBranch = false
  #isYielding = false
  #plannedTurn: number | undefined

  constructor(pair: Pair, own: RuleMemory & { readonly nodeId: string }, nowMs: number) {
    this.#nodeId = own.nodeId
    this.#pair = pair
    this.#turn = own.turn
    this.#startedMs = this.#absentSinceMs = this.#silentSinceMs = nowMs
    this.#hasOldPartner = own.hasOldPartner === true
    const use = own.use ?? (this.isPrimary ? UNUSED : undefined)
    this.#ledger = new BranchLedger({ ...own, use }, nowMs)
    this.#learn(pair.turn, nowMs)
  }

  get turn(): number {
    return this.#turn
  }

  /** The caller must store it, and pass it to the constructor after a restart. */
  get memory(): RuleMemory {
    const hasOldPartner = this.#hasOldPartner || undefined
    return { turn: this.#turn, hasOldPartner, ...this.#ledger.stored }
  }

  /** The figures for this node's heartbeats. */
  get figures(): BranchFigures {
    return this.#ledger.figures
  }

  /** Set while the partner may hold writes that the running task lacks. */
  get displaced(): BranchUse | undefined {
    return this.#ledger.displaced
  }

  get isPrimary(): boolean {
    return primaryIn(this.#pair, this.#turn) === this.#nodeId
  }

  /** Whether the previous primary stopped on request, so that this node could start this turn. */
  get isPlanned(): boolean {
    return this.#plannedTurn === this.#turn
  }

  get isIsolated(): boolean {
    return this.#probe?.isConnected === false
  }

  /** Whether the partner is silent, and its keeper confirms that it is running the task. */
  get isPartnerServing(): boolean {
    return this.#probe?.isPartnerServing === true
  }

  /**
   * Whether no client has used this node's branch since the partner was lost. Undefined if there is
   * no such branch, or its requests are not counted.
   */
  get isUnused(): boolean | undefined {
    return this.isPrimary && !this.#hasOldPartner ? this.#ledger.isUnusedAlone : undefined
  }

  /** Whether this standby tries to replace the primary, because its own branch was used more. */
  get isContesting(): boolean {
    return this.#isContesting
  }

  /** Whether this standby may start on its own data from an earlier turn. */
  get runsOwnBranch(): boolean {
    return this.#runsOwnBranch && !this.isPrimary
  }

  /** Returns the partner's latest message, unless it is silent. */
  partner(nowMs: number): PairMessage | undefined {
    const heard = this.#heard
    return heard !== undefined && nowMs - heard.atMs < SILENCE_MS ? heard.message : undefined
  }

  /** Returns the time since the partner's latest message, or since this node started. */
  silentMs(nowMs: number): number {
    return nowMs - this.#silentSinceMs
  }

  /** Whether a standby with data still waits to hear its partner for the first time. */
  isBooting(nowMs: number): boolean {
    return this.#heard === undefined && nowMs - this.#startedMs < STANDBY_BOOT_WAIT_MS
  }

  /** Whether the caller should probe the network now. It starts after two missed heartbeats. */
  needsProbe(nowMs: number): boolean {
    if (nowMs - (this.#heard?.atMs ?? -Infinity) <= 2 * HEARTBEAT_MS) return false
    if (!this.isPrimary || this.#isAwaitingPartner(nowMs)) return true
    return nowMs - (this.#probe?.startedMs ?? -Infinity) >= LAN_CHECK_MS
  }

  onRecorded(pair: Pair, nowMs: number): void {
    this.#pair = pair
    this.#learn(pair.turn, nowMs)
  }

  onMessage(received: PairMessage, nowMs: number): void {
    const message = { ...received, ...this.#ledger.reconcile(received) }
    this.#learn(message.turn, nowMs)
    this.#heard = { message, atMs: nowMs }
    this.#silentSinceMs = nowMs
    this.#hasOldPartner = message.use === undefined
    this.#probe = undefined
    this.#isolatedMs = -Infinity
    if (this.isPrimary) this.#ledger.onStandbyHeard(message)
    else if (message.turn === this.#turn) this.#ledger.onPrimaryHeard(message)
    if (message.activity !== 'stuck') this.#restartWait(nowMs)
  }

  onProbe(probe: Probe, nowMs: number): void {
    if (probe.startedMs < (this.#heard?.atMs ?? -Infinity)) return
    const isRefusing = probe.isPartnerRefusing === true && !this.#hasOldPartner
    const isPartnerUp = probe.isPartnerUp || isRefusing || probe.isPartnerServing === true
    this.#probe = { ...probe, isPartnerUp }
    if (isPartnerUp) this.#upSinceMs ??= nowMs
    if (!probe.isConnected) this.#isolatedMs = nowMs
    if (!probe.isConnected || probe.isPartnerServing === true) this.#restartWait(nowMs)
  }

  /** Adds the requests since the last call. `count` is undefined if they cannot be counted. */
  onRequests(count: number | undefined): void {
    // The final copy covers what the task did before it stopped.
    if (!this.#isYielding) this.#ledger.addRequests(count)
  }

  /** Call it if the kernel has kept counting requests since the previous daemon. */
  onCountersFound(): void {
    this.#ledger.onCountersFound()
  }

  /** Call it on the primary when a copy fixes its data. Later use is not in that copy. */
  onSnapshot(): void {
    this.#ledger.onSnapshot()
  }

  /** Call it on the primary once that snapshot has an ID. */
  onSnapshotTaken(id: string): void {
    this.#ledger.onSnapshotTaken(id)
  }

  /** Call it on the standby with the ID of the snapshot that it has, even if it is unconfirmed. */
  onCopyFound(id: string): void {
    this.#ledger.onCopyFound(id)
  }

  /** Call it on both nodes when a copy has given them the same data. */
  onCopied(nowMs: number): void {
    this.#ledger.onCopied(this.isPrimary, nowMs)
  }

  /** Call it when this node was frozen, because the silence was then its own. */
  onStall(durationMs: number, nowMs: number): void {
    this.#ledger.onStall()
    this.#probe = undefined
    if (!this.#isTrying || durationMs >= PRIMARY_BOOT_WAIT_MS) this.#restartWait(nowMs)
  }

  /** Starts the next turn if this node has taken over. */
  decide(situation: Situation, nowMs: number): Verdict {
    const hasData = situation.data !== 'unneeded'
    const isHeard = this.partner(nowMs) !== undefined
    const isOnLan = isHeard || this.#probe?.isConnected === true
    const isServing = hasData && situation.activity === 'running' && isOnLan
    const isAlone = this.silentMs(nowMs) > this.#pair.delayMs
    const { isPartnerServing } = this
    this.#ledger.advance({ isServing, isHeard, isAlone, isPartnerServing }, nowMs)
    if (!this.isPrimary) return this.#decideAsStandby(situation, nowMs)
    const partner = this.partner(nowMs)
    this.#isYielding = partner?.turn === this.#turn && partner.request !== undefined
    if (this.#isYielding) return 'yield'
    return this.#isAwaitingPartner(nowMs) ? 'await-partner' : 'run'
  }

  /** After a boot, the partner may have taken over. */
  #isAwaitingPartner(nowMs: number): boolean {
    if (this.#heard !== undefined) return false
    const waitMs = this.#probe?.isPartnerUp === true ? DAEMON_GRACE_MS : PRIMARY_BOOT_WAIT_MS
    return this.isPartnerServing || nowMs - this.#startedMs < waitMs
  }

  #decideAsStandby(situation: Situation, nowMs: number): Verdict {
    const { activity, data } = situation
    const standing = this.#standing(situation)
    const isOwnUsable = standing === 'even' || standing === 'ahead'
    // A task that has kept running is not stopped for a branch that may never come back.
    const isStillRunning = standing === 'unknown' && activity === 'running'
    const isUsable = data === 'unneeded' || data === 'current' || isOwnUsable || isStillRunning
    if (isUsable && this.#isPrimaryGone(situation, nowMs)) this.#isTrying = true
    this.#isContesting = standing === 'ahead' && this.#mayContest(nowMs)
    this.#runsOwnBranch = isOwnUsable && (this.#isContesting || this.#isTrying)
    if (this.#maybeRun(situation, nowMs)) return 'run'
    return standing === 'unknown' ? 'await-partner' : 'stand-by'
  }

  #mayContest(nowMs: number): boolean {
    this.#contestSinceMs ??= nowMs
    return nowMs - this.#contestSinceMs < CONTEST_MAX_MS
  }

  /** Returns whether the standby may run its task, and starts the next turn once it does. */
  #maybeRun(situation: Situation, nowMs: number): boolean {
    const { activity, data, request } = situation
    const isRequested = this.#isRequested(situation, nowMs)
    const mayRun =
      isRequested || this.#isTrying || this.#isContesting || this.#runsAlone(situation, nowMs)
    if (!mayRun || activity !== 'running') return mayRun
    const isChosen = request?.acceptsStale === true
    const isGranted = this.#hasFinalCopy(request, nowMs)
    this.#ledger.onTakeover({ hasFinalCopy: data === 'unneeded' || isGranted, isChosen })
    if (isGranted) this.#plannedTurn = this.#turn + 1
    this.#learn(this.#turn + 1, nowMs)
    return true
  }

  /** A primary that no longer hears the request resumes, unless it is shutting down. */
  #hasFinalCopy(request: TakeoverRequest | undefined, nowMs: number): boolean {
    const last = this.#heard?.message
    if (request === undefined || last?.granted !== request.id) return false
    return last.isLeaving === true || this.partner(nowMs) !== undefined
  }

  /** Compares a deposed primary's branch with the one that has replaced it. */
  #standing(situation: Situation): 'none' | 'unknown' | 'behind' | 'even' | 'ahead' {
    const [ledger, { data, isLoading }] = [this.#ledger, situation]
    if (ledger.use === undefined || this.#hasOldPartner) return 'none'
    if (isLoading === true) return 'unknown'
    // It takes the turn now, and the partner contests that if its own branch was used more.
    if (ledger.lacksTurn && data !== 'missing') return 'ahead'
    if (data !== 'stale') return 'none'
    const { use, rival } = ledger
    if (rival === undefined) return 'unknown'
    if (rival.isChosen === true || outweighs(rival, use)) return 'behind'
    return outweighs(use, rival) ? standingWithMoreUse(situation) : 'even'
  }

  #isPrimaryGone({ activity, data, isCopyOld }: Situation, nowMs: number): boolean {
    const overdueMs = nowMs - this.#absentSinceMs - this.#pair.delayMs
    const rollsBack = data !== 'unneeded' && activity !== 'running'
    const waitsLonger = rollsBack && isCopyOld === true && !this.#hasOldPartner
    if (overdueMs < (waitsLonger ? OLD_COPY_WAIT_MS : 0)) return false
    const partner = this.partner(nowMs)
    if (partner !== undefined) return partner.isCopying !== true || overdueMs >= FINAL_COPY_WAIT_MS
    return !(this.isBooting(nowMs) && rollsBack) && this.#isMachineGone(nowMs)
  }

  #isMachineGone(nowMs: number): boolean {
    const probe = this.#probe
    if (probe === undefined || nowMs - probe.startedMs > PROBE_AGE_MAX_MS) return false
    if (nowMs - this.#isolatedMs < RECONNECT_WAIT_MS) return false
    return !probe.isPartnerUp || nowMs - (this.#upSinceMs ?? nowMs) >= DAEMON_GRACE_MS
  }

  #isRequested({ request, data }: Situation, nowMs: number): boolean {
    if (request === undefined || data === 'missing') return false
    if (data === 'stale' && !request.acceptsStale) return false
    if (request.needsGrant === true || this.partner(nowMs) !== undefined)
      this.#answeredRequest = request.id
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
    this.#contestSinceMs = undefined
    this.#isContesting = this.#isYielding = false
    if (!this.isPrimary) this.#ledger.onDeposed()
    else if (this.#ledger.use === undefined) this.#ledger.onCopied(true, nowMs)
    this.#restartWait(nowMs)
  }

  #restartWait(nowMs: number): void {
    this.#absentSinceMs = nowMs
    this.#upSinceMs = undefined
    this.#isTrying = false
  }
}

/** Data that was only read is not worth a restart, nor the other node's writes. */
function standingWithMoreUse({ activity, ownWrites }: Situation): 'unknown' | 'even' | 'ahead' {
  if (activity !== 'idle' || ownWrites === undefined) return 'ahead'
  return ownWrites === 'none' ? 'even' : 'unknown'
}
