/** This node's side of one pair: feeds the takeover rule, and puts its verdict into words. */
import { isDeepStrictEqual } from 'node:util'
import type { BaseComponents } from '../../base/components.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { nameList } from '../../base/wording.ts'
import type { BranchUse } from '../../store/branch-use.ts'
import { partnerOf, type Pair } from '../../store/specs/standby.ts'
import type { PairReport } from '../../store/tables/tasks.ts'
import {
  RELIEF_TIMEOUT_MS,
  TakeoverRule,
  type PairMessage,
  type TakeoverRequest,
} from '../../store/takeover-rule.ts'
import type { StoreView } from '../../store/view.ts'
import type { Restraint } from '../runner-components.ts'
import type {
  LocalPair,
  PairCopy,
  PairState,
  PairedTask,
  Rollback,
  TakeoverOptions,
} from './interfaces.ts'
import type { SavedSide } from './pair-file.ts'
import { followRollback, rollbackReport } from './rollback.ts'
import { failsToStart, slotActivity, type SlotRunner } from './slot-activity.ts'
import { CHECK_ADDRESSES_LABEL } from '../../store/specs/node-labels.ts'

/** Late heartbeats must not cause log entries. No node is marked as down this soon. */
const REPORTED_SILENCE_MS = 6_000

export interface SideComponents extends BaseComponents {
  readonly store: Pick<StoreView, 'get'>
  copyOf(local: LocalPair): PairCopy
  /** Whether the last routine check found nothing but the partner on the network. */
  isAlone(partnerNodeId: string): boolean
  wake(): void
}

interface PendingRequest extends TakeoverRequest, Pick<TakeoverOptions, 'keptVolume'> {
  readonly outcome: PromiseWithResolvers<void>
  /** The failed tasks from before the request. */
  readonly failures: ReadonlySet<SlotRunner>
}

export class PairSide {
  readonly rule: TakeoverRule
  readonly partnerNodeId: string
  /** Set it when this machine shuts down. */
  isLeaving = false
  readonly #components: SideComponents
  #pair: Pair
  #state: PairState
  #runners: readonly SlotRunner[] = []
  #request: PendingRequest | undefined
  #isRelieving = false
  #hasDeclined = false
  #rollback: Rollback | undefined
  #copyCount = 0
  #snapshots = 0
  /** Whether the keeper of a long silent primary answers, and whether it has in this silence. */
  #isConfirmed = false
  #hasHadConfirmation = false
  /** The stored figures of the displaced branch, when they were last looked at. */
  #displaced: BranchUse | undefined

  constructor(components: SideComponents, saved: SavedSide & { readonly nodeId: string }) {
    this.#components = components
    this.#pair = saved.pair
    this.partnerNodeId = partnerOf(saved.pair, saved.nodeId) ?? ''
    this.rule = new TakeoverRule(saved.pair, saved, components.clock.monotonicMs())
    this.#rollback = saved.rollback
    this.#displaced = saved.displaced
    const mayBeRunning = this.rule.isPrimary || saved.use !== undefined
    const local = this.#observe(mayBeRunning ? 'await-partner' : 'stand-by')
    this.#state = { ...local, copy: { state: 'missing' }, obstacle: 'its node has just started' }
  }

  get pair(): Pair {
    return this.#pair
  }

  get state(): PairState {
    return this.#state
  }

  get saved(): SavedSide {
    return { pair: this.#pair, ...this.rule.memory, rollback: this.#rollback }
  }

  get pairedTask(): PairedTask | undefined {
    const { pair, verdict, copy, partner } = this.#state
    const runner = slotActivity(this.#runners).runner
    const isStarted = runner?.status.state === 'starting' || runner?.status.state === 'running'
    if (!isStarted || verdict === 'stand-by' || verdict === 'yield') return undefined
    const heardPartnerId = partner && this.partnerNodeId
    const hasData = copy.state !== 'unneeded'
    return { pairId: pair.id, record: runner.record, hasData, heardPartnerId }
  }

  get message(): PairMessage {
    const { pair, turn, activity, isStuck, copy } = this.#state
    return {
      id: pair.id,
      turn,
      activity: isStuck === true ? 'stuck' : activity,
      request: this.#request?.id,
      granted: copy.granted,
      isCopying: copy.isCopying,
      isLeaving: this.isLeaving,
      ...this.rule.figures,
    }
  }

  get report(): PairReport {
    const { pair, turn, isPrimary, obstacle, copy } = this.#state
    const report = { id: pair.id, turn, isReady: !isPrimary && obstacle === undefined }
    const rollback = this.#rollback && rollbackReport(this.#rollback)
    if (isPrimary) return { ...report, ...(rollback && { rollback }) }
    return {
      ...report,
      ...(this.#hasDeclined && { hasDeclined: true }),
      ...(this.#isConfirmed && { isPrimaryServing: true }),
      ...((this.#hasHadConfirmation || copy.isOld === true) && { waitsLonger: true }),
    }
  }

  get restraint(): Restraint | undefined {
    const { verdict } = this.#state
    const partner = this.#partnerName()
    if (verdict === 'run') return undefined
    if (verdict === 'await-partner') return { status: { message: `waiting for ${partner}` } }
    const message = `${verdict === 'yield' ? 'handing over to' : 'standing by for'} ${partner}`
    return { status: { message }, stopReason: message }
  }

  onRecorded(pair: Pair): void {
    this.#pair = pair
    this.rule.onRecorded(pair, this.#components.clock.monotonicMs())
  }

  /** Decides again, and returns whether the state has changed. */
  update(runners: readonly SlotRunner[]): boolean {
    const { clock, log } = this.#components
    const [before, reported] = [this.#state, this.report]
    this.#runners = runners
    const seen = this.#observe(this.rule.turn === before.turn ? before.verdict : 'stand-by')
    const found = this.#components.copyOf(seen)
    this.#followCopies(found)
    const situation = {
      activity: seen.activity,
      data: found.state,
      isCopyOld: found.isOld,
      ownWrites: found.ownWrites,
      isLoading: seen.task === undefined,
      request: this.#request,
    }
    const local = this.#observe(this.rule.decide(situation, clock.monotonicMs()))
    const copy = this.#components.copyOf(local)
    const { turn, isPrimary, verdict, task } = local
    const obstacle = isPrimary
      ? undefined
      : (this.#taskObstacle() ?? this.#dataObstacle(copy) ?? this.#networkObstacle())
    this.#followDisplaced(found)
    const isLong = this.rule.silentMs(clock.monotonicMs()) >= REPORTED_SILENCE_MS
    this.#isConfirmed = isLong && this.rule.isPartnerServing
    this.#hasHadConfirmation = isLong && (this.#hasHadConfirmation || this.#isConfirmed)
    this.#state = { ...local, copy, obstacle, rollback: this.#rollback }
    if (turn !== before.turn || verdict !== before.verdict) {
      const slot = { service: task?.serviceName ?? this.#pair.serviceId, slot: this.#pair.slot }
      log.info({ ...slot, turn, isPrimary, verdict }, 'this node’s role in a pair has changed')
    }
    this.#settleRequest()
    this.#maybeRelieve()
    return !isDeepStrictEqual([before, reported], [this.#state, this.report])
  }

  /** @throws FAILED_PRECONDITION; the signal's reason */
  async takeOver({ signal, ...choice }: TakeoverOptions): Promise<void> {
    const rejection = this.#rejection(choice.acceptsStale) ?? this.#keptProblem(choice.keptVolume)
    if (rejection !== undefined) throw cannotTakeOver(rejection)
    const outcome = Promise.withResolvers<void>()
    const failures = new Set(this.#runners.filter(hasFailed))
    this.#request = { id: newIdentifier(this.#components.random), ...choice, outcome, failures }
    this.#components.wake()
    try {
      await rejectOnAbort(signal, outcome.promise)
    } finally {
      this.#request = undefined
      this.#components.wake()
    }
  }

  close(reason: string): void {
    this.#request?.outcome.reject(cannotTakeOver(reason))
  }

  #followCopies(copy: PairCopy): void {
    const { count = this.#copyCount, snapshots = this.#snapshots, snapshotId, copyId } = copy
    const isNewCopy = count !== this.#copyCount
    this.#copyCount = count
    if (snapshots !== this.#snapshots) this.rule.onSnapshot()
    this.#snapshots = snapshots
    if (snapshotId !== undefined) this.rule.onSnapshotTaken(snapshotId)
    if (isNewCopy) this.rule.onCopied(this.#components.clock.monotonicMs())
    if (copyId !== undefined) this.rule.onCopyFound(copyId)
    this.#rollback &&= followRollback(this.#rollback, copy, isNewCopy)
  }

  /** Begins a rollback at a takeover, and follows what is known of the other branch's use. */
  #followDisplaced({ takenMs: fromMs, isOld: isCopyOld }: PairCopy): void {
    const [before, { displaced }] = [this.#displaced, this.rule.memory]
    const untilMs = Math.ceil(this.#components.clock.wallMs())
    this.#displaced = displaced
    if (!this.rule.isPrimary) this.#rollback = undefined
    if (!this.rule.isPrimary || displaced === undefined || displaced === before) return
    // The figures of a node that an operator has replaced cover only the time since its last copy.
    const { use, hasOldPartner } = this.rule.memory
    const isKnown = use?.isChosen !== true && hasOldPartner !== true && displaced.uncountedMs === 0
    const isUnused = isKnown && displaced.requests === 0
    const period = before === undefined ? undefined : this.#rollback
    this.#rollback = { ...(period ?? { fromMs, untilMs, isCopyOld }), isUnused }
  }

  /** A new spec that cannot start is left to the update's failure action, which loses no data. */
  #isFailing(verdict: LocalPair['verdict']): boolean {
    const { pair } = this
    const update = this.#components.store.get('services', pair.serviceId)?.updateStatus?.state
    if (verdict !== 'run' || update?.endsWith('completed') === false) return false
    return failsToStart(this.#runners) && slotActivity(this.#runners).runner?.record.isHeld !== true
  }

  /** Asks the primary, once, to yield if it is shutting down or the leader wants it to. */
  #maybeRelieve(): void {
    const { pair, turn, partner, isPrimary } = this.#state
    const isRequested = pair.isRequested === true && pair.turn === turn
    const wasRelieving = this.#isRelieving
    this.#isRelieving = isRequested || partner?.isLeaving === true
    if (!wasRelieving && this.#isRelieving && !isPrimary && !this.isLeaving) {
      this.#relieve().catch((error: unknown) => {
        this.#components.log.warn({ pair: pair.id, err: error }, 'cannot relieve the primary')
      })
    }
    this.#hasDeclined = isRequested && this.#request === undefined
  }

  async #relieve(): Promise<void> {
    using timeout = deadline(this.#components.clock, RELIEF_TIMEOUT_MS, 'takeover')
    await this.takeOver({ acceptsStale: false, needsGrant: true, signal: timeout.signal })
  }

  #rejection(acceptsStale: boolean): string | undefined {
    const { isPrimary, partner, copy } = this.#state
    if (isPrimary) return 'this node is already the primary'
    if (this.#request !== undefined) return 'another takeover is in progress'
    const obstacle = this.#taskObstacle()
    // A primary that yields makes a new copy.
    if (obstacle !== undefined || (partner !== undefined && !acceptsStale)) return obstacle
    if (copy.state !== 'stale') return this.#dataObstacle(copy)
    if (acceptsStale) return undefined
    return `${this.#dataObstacle(copy)}; add --accept-stale to start on it, without any newer writes`
  }

  #keptProblem(name: string | undefined): string | undefined {
    const { keptAs = [] } = this.#state.copy
    if (name === undefined || keptAs.includes(name)) return undefined
    const others = keptAs.length === 0 ? 'it has none' : `it has ${nameList(keptAs)}`
    return `this node has no kept volume ${JSON.stringify(name)} for the task; ${others}`
  }

  #settleRequest(): void {
    const request = this.#request
    if (request === undefined) return
    const failed = this.#runners.find((each) => hasFailed(each) && !request.failures.has(each))
    const { refused, error } = this.#state.copy
    if (this.rule.isPrimary) request.outcome.resolve()
    else if (failed !== undefined) this.close(`the task failed: ${failed.status.err}`)
    else if (refused === request.id && !request.acceptsStale)
      this.close(`the final copy failed: ${error}`)
  }

  #observe(verdict: LocalPair['verdict']): LocalPair {
    const { runner, activity, isStopped } = slotActivity(this.#runners)
    const { pair, partnerNodeId, rule } = this
    const { turn, isPrimary, isPartnerServing, isUnused } = rule
    const task = runner && { ...runner.task, status: runner.status }
    // The figures change all the time, and would make every heartbeat a change of state.
    const nowMs = this.#components.clock.monotonicMs()
    const heard = rule.partner(nowMs)
    const partner = heard && { ...heard, use: undefined, displaced: undefined, copyId: undefined }
    const acceptsStale = this.#request?.acceptsStale === true || rule.runsOwnBranch
    const isRoutine =
      verdict === (isPrimary ? 'run' : 'stand-by') && rule.silentMs(nowMs) < REPORTED_SILENCE_MS
    const role = { turn, isPrimary, verdict, acceptsStale, isPartnerServing, isUnused, isRoutine }
    const isStuck = activity === 'stuck' || this.#isFailing(verdict)
    const { keptVolume } = this.#request ?? {}
    const isBooting = rule.isBooting(nowMs)
    return {
      ...role,
      isBooting,
      isPlanned: rule.isPlanned,
      keptVolume,
      pair,
      partnerNodeId,
      task,
      activity,
      isStuck,
      isStopped,
      partner,
    }
  }

  #taskObstacle(): string | undefined {
    const { runner, activity } = slotActivity(this.#runners)
    if (runner === undefined) return 'its task has not arrived yet'
    const { state, err } = runner.status
    if (activity === 'starting' || activity === 'running') return undefined
    if (state === 'ready' || err !== undefined) return err
    return 'its task is not prepared yet'
  }

  #dataObstacle({ state, error }: PairCopy): string | undefined {
    const cause = error === undefined ? '' : ` (${error})`
    if (state === 'missing') return `it has no copy of the data${cause}`
    return state === 'stale' ? `its copy is not current${cause}` : undefined
  }

  #networkObstacle(): string | undefined {
    if (!this.rule.isIsolated && !this.#components.isAlone(this.partnerNodeId)) return undefined
    return (
      'no other host on its network answers, so it cannot rule out that its own link is down; ' +
      `check its cable, or name a host in the node label ${CHECK_ADDRESSES_LABEL}`
    )
  }

  #partnerName(): string {
    const node = this.#components.store.get('nodes', this.partnerNodeId)
    return `node ${node?.description.hostname ?? this.partnerNodeId}`
  }
}

function hasFailed({ status: { state } }: SlotRunner): boolean {
  return state === 'failed' || state === 'rejected'
}

function cannotTakeOver(reason: string): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', `the standby cannot take over: ${reason}`)
}
