/** A fake node's side of one pair. It drives the real takeover rule as the agent does. */
import type { Clock } from '../../base/clock.ts'
import type { Pair } from '../../store/specs/standby.ts'
import type { PairReport, Task } from '../../store/tables/tasks.ts'
import { RELIEF_TIMEOUT_MS, TakeoverRule } from '../../store/takeover-rule.ts'
import type { Activity, DataState, PairMessage, Verdict } from '../../store/takeover-rule.ts'
import type { FakeVolumes } from './fake-volumes.ts'

const REPORTED_SILENCE_MS = 6_000

export class FakePairSide {
  pair: Pair
  rule: TakeoverRule
  verdict: Verdict = 'await-partner'
  activity: Activity = 'idle'
  /** The turn of the last copy that this node sent or received. */
  copyTurn: number | undefined
  /** The partner's request for which this node has made a final copy. */
  granted: string | undefined
  /** This node's attempt to do what the leader has requested. */
  #relief: { readonly id: string; untilMs: number } | undefined
  #data: DataState = 'missing'
  #countedSeconds = 0
  #copiedWallMs = 0
  #rollback: PairReport['rollback']
  readonly #clock: Clock
  readonly #nodeId: string
  readonly #volumes: FakeVolumes

  constructor(pair: Pair, nodeId: string, volumes: FakeVolumes, clock: Clock) {
    this.#clock = clock
    this.pair = pair
    this.#nodeId = nodeId
    this.#volumes = volumes
    this.rule = new TakeoverRule(pair, { nodeId, turn: pair.turn }, clock.monotonicMs())
  }

  /** The ID of this node's request that the primary hand over. */
  get request(): string | undefined {
    const { id, untilMs = 0 } = this.#relief ?? {}
    return this.#clock.monotonicMs() < untilMs ? id : undefined
  }

  get isRoutine(): boolean {
    const { rule, verdict } = this
    const isHeard = rule.silentMs(this.#clock.monotonicMs()) < REPORTED_SILENCE_MS
    return isHeard && verdict === (rule.isPrimary ? 'run' : 'stand-by')
  }

  get message(): PairMessage {
    const { pair, rule, activity, request, granted } = this
    return { id: pair.id, turn: rule.turn, activity, request, granted, ...rule.figures }
  }

  get report(): PairReport {
    const { pair, rule } = this
    const isReady = !rule.isPrimary && ['unneeded', 'current'].includes(this.#data)
    return {
      id: pair.id,
      turn: rule.turn,
      isReady,
      ...(this.#relief && this.request === undefined && { hasDeclined: true }),
      ...(this.#rollback && { rollback: this.#rollback }),
    }
  }

  /** Forgets everything that the agent does not store. */
  boot(): void {
    const nowMs = this.#clock.monotonicMs()
    this.rule = new TakeoverRule(this.pair, { ...this.rule.memory, nodeId: this.#nodeId }, nowMs)
    this.granted = undefined
    this.withdraw()
  }

  withdraw(): void {
    if (this.#relief !== undefined) this.#relief.untilMs = 0
  }

  /** `tasks` are the slot's tasks on this node. Clients send one request a second. */
  decide(tasks: readonly Task[], hasClients: boolean): void {
    const nowMs = this.#clock.monotonicMs()
    this.activity = activityOf(tasks)
    this.#data = this.#dataState(tasks)
    const seconds = Math.floor(nowMs / 1_000)
    const isUsed = hasClients && this.activity === 'running'
    this.rule.onRequests(isUsed ? seconds - this.#countedSeconds : 0)
    this.#countedSeconds = seconds
    const { request: id } = this
    const request = id === undefined ? undefined : { id, acceptsStale: false, needsGrant: true }
    this.verdict = this.rule.decide({ activity: this.activity, data: this.#data, request }, nowMs)
    if (this.verdict !== 'yield') this.granted = undefined
    if (!this.pair.isRequested || this.pair.turn !== this.rule.turn || this.rule.isPrimary)
      this.#relief = undefined
    else this.#relief ??= { id: String(nowMs), untilMs: nowMs + RELIEF_TIMEOUT_MS }
    const isRolledBack = this.rule.isPrimary && this.rule.displaced !== undefined
    const [takenMs, ageMs] = [this.#copiedWallMs, this.#clock.wallMs() - this.#copiedWallMs]
    this.#rollback = isRolledBack
      ? (this.#rollback ?? { takenMs, ageMs, isCopyOld: false })
      : undefined
  }

  onCopied(): void {
    this.#copiedWallMs = this.#clock.wallMs()
    this.copyTurn = this.rule.turn
    this.rule.onSnapshot()
    this.rule.onCopied(this.#clock.monotonicMs())
  }

  #dataState(tasks: readonly Task[]): DataState {
    if (tasks.every((task) => this.#volumes.namesOf(task).length === 0)) return 'unneeded'
    if (this.copyTurn === undefined || !tasks.some((task) => this.#volumes.existFor(task)))
      return 'missing'
    return this.copyTurn === this.rule.turn ? 'current' : 'stale'
  }
}

function activityOf(tasks: readonly Task[]): Activity {
  const states = tasks.map(({ status }) => status.state)
  if (states.includes('running')) return 'running'
  if (states.includes('starting')) return 'starting'
  return tasks.some(({ status }) => status.missingVolumes !== undefined) ? 'stuck' : 'idle'
}
