/**
 * A deployment that the leader is carrying out. It gives the steps an API client with the name of
 * the user who submitted it, and saves their progress whenever they have to wait.
 */
import type { Duplex } from 'node:stream'
import { isDeepStrictEqual } from 'node:util'
import { defined } from '../../base/assert.ts'
import { delay, steadyWallClock } from '../../base/clock.ts'
import { pause } from '../../base/deadline.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { truncate } from '../../base/wording.ts'
import { ApiClient } from '../../client/connection.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { Caller } from '../../http/callers.ts'
import { resultOf } from '../../stack/result.ts'
import type { WaitContext } from '../../stack/step-waits.ts'
import type { Labels } from '../../store/specs/spec.ts'
import { isActive, isSuccess } from '../../store/tables/deployments.ts'
import type { DeployedService, Deployment } from '../../store/tables/deployments.ts'
import type { DeploymentProgress, DeploymentResult } from '../../store/tables/deployments.ts'
import type { DeploymentState, DeploymentWait, OutputLine } from '../../store/tables/deployments.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import { putAction, type Action, type Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { LeaderComponents } from './feature.ts'
import { lastStarted, queueOf, servicesOf } from './history.ts'
import { baseOf } from './outcome.ts'

/** The limits of the stored output. Its oldest lines are dropped. */
const LINES_MAX = 300
const LINE_LENGTH_MAX = 1_500

/** Steps that follow each other quickly share a write. */
const SAVE_INTERVAL_MS = 1_000

/** Without a change to the store, only a timer can end a wait. */
const IDLE_POLL_MS = 1_000

/** The waits that may never end, so that a newer deployment takes over. */
const SUPERSEDED_WAITS: ReadonlySet<string> = new Set(['promotion', 'canaries', 'upload'])

const NO_ACTIONS = (): readonly Action[] => []

export interface RunComponents extends Omit<LeaderComponents, 'loops' | 'listening'> {
  /** Aborts when this node stops leading. */
  readonly signal: AbortSignal
  readonly connect: (caller: Caller) => Duplex
}

export class Run {
  readonly components: RunComponents
  readonly id: string
  /** The name of the stack. */
  readonly name: string
  readonly store: StoreView
  readonly api: SwarmApi
  readonly context: WaitContext
  /** The labels that deployments have set, which change as this one proceeds. */
  readonly ownedLabels: Record<string, Labels>
  readonly deployed: Record<string, DeployedService>
  /** Set once the result is known. */
  #ending: { readonly state: DeploymentState; readonly others: typeof NO_ACTIONS } | undefined
  #progress: DeploymentProgress
  #hasStarted: boolean
  #isSuperseded = false
  #savedMs = 0
  /** The index of the store when the last poll began. */
  #polledIndex = 0
  readonly #interruption = new AbortController()

  constructor(components: RunComponents, deployment: Deployment) {
    const { store, clock, signal, connect } = components
    const { id, stack, user, keyId, command, progress, deployed, ownedLabels } = deployment
    this.components = components
    this.id = id
    this.name = stack
    this.store = store
    this.#progress = progress
    this.#hasStarted = ownedLabels !== undefined
    this.deployed = { ...deployed }
    const earlier = ownedLabels ?? lastStarted(store, stack)?.ownedLabels ?? {}
    const names = new Set(servicesOf(store, stack).map(({ spec }) => spec.Name))
    this.ownedLabels = Object.fromEntries(Object.entries(earlier).filter(([key]) => names.has(key)))
    const client = new ApiClient('the leader', command, (): Duplex => {
      signal.throwIfAborted()
      return connect({ user, access: 'change', ...(keyId !== undefined && { keyId }) })
    })
    this.api = new SwarmApi(client)
    this.context = {
      client,
      awaitsPromotion: true,
      print: (status) => this.#print({ status: shortened(status) }),
      warn: (warning) => this.#print({ warning: shortened(warning) }),
      now: steadyWallClock(clock),
      interruption: () => this.#interruption.signal,
      pause: (delayMs, limitMs) => this.#pause(delayMs, limitMs),
      onWait: (wait) => this.#onWait(wait),
    }
  }

  get record(): Deployment {
    return defined(this.store.get('deployments', this.id), 'the record of an active deployment')
  }

  get progress(): DeploymentProgress {
    return this.#progress
  }

  get hasStarted(): boolean {
    return this.#hasStarted
  }

  get isInterrupted(): boolean {
    this.checkCancellation()
    return this.#interruption.signal.aborted
  }

  /** Whether it has been stopped in a way that allows no further change. */
  get isCancelled(): boolean {
    const { cancel, state } = this.record
    return this.#isSuperseded || !isActive(state) || cancel?.isInterrupt === false
  }

  get hasSuccessor(): boolean {
    return queueOf(this.store, this.name).length > 1
  }

  checkCancellation(): void {
    const { cancel, state = 'cancelled' } = this.store.get('deployments', this.id) ?? {}
    if (this.#isSuperseded || cancel !== undefined || !isActive(state)) this.#interruption.abort()
  }

  supersede(): void {
    this.#isSuperseded = true
    this.checkCancellation()
  }

  #print(line: OutputLine): void {
    const { Lines: lines, FirstLine: first } = this.#progress
    // A wait repeats its lines at each poll, and after a change of leader.
    if (isDeepStrictEqual(line, lines.at(-1))) return
    const dropped = Math.max(0, lines.length + 1 - LINES_MAX)
    this.update({ Lines: [...lines.slice(dropped), line], FirstLine: first + dropped })
  }

  /** The change is stored by the next {@link save}. */
  update(change: Partial<DeploymentProgress>): void {
    this.#progress = { ...this.#progress, ...change }
  }

  /** Returns early after a change to the store, but leaves the daemon time for other work. */
  async #pause(delayMs: number, limitMs: number): Promise<void> {
    const { clock, signal } = this.components
    const changed = new AbortController()
    const unsubscribe = this.store.onCommit(() => changed.abort())
    if (this.store.index > this.#polledIndex) changed.abort()
    try {
      await delay(clock, delayMs / 4, signal)
      await pause(
        clock,
        Math.max(0, Math.min(limitMs - delayMs / 4, IDLE_POLL_MS)),
        AbortSignal.any([signal, changed.signal]),
      )
    } finally {
      unsubscribe()
    }
    this.#polledIndex = this.store.index
  }

  async #onWait(wait: DeploymentWait): Promise<void> {
    const Yields = wait.Yields === true || SUPERSEDED_WAITS.has(wait.For)
    if (Yields && this.hasSuccessor) this.supersede()
    this.update({ Wait: { ...wait, ...(Yields && { Yields }) } })
    await this.save()
  }

  async onDeployed(name: string, service: DeployedService): Promise<void> {
    this.deployed[name] = service
    const Remaining = this.#progress.Remaining.filter((other) => other !== name)
    this.update({ Remaining, Wait: undefined })
    if (this.components.clock.monotonicMs() - this.#savedMs >= SAVE_INTERVAL_MS) await this.save()
  }

  /** Records that the changes begin. `others` join the same transaction. */
  async start(Remaining: readonly string[], others = NO_ACTIONS): Promise<void> {
    this.update({ Remaining })
    const base = baseOf(this.store, this.name)
    await this.#save({ state: 'running', base, ownedLabels: this.ownedLabels }, others)
    this.#hasStarted = true
  }

  /** Writes nothing if nothing has changed. */
  async save(): Promise<void> {
    await this.#save({ state: 'running' }, NO_ACTIONS)
  }

  /**
   * Ends the deployment. Without a result, its services have not been waited for. `onSuccess`
   * derives further actions for the same transaction.
   */
  async end(result: DeploymentResult | undefined, onSuccess = NO_ACTIONS): Promise<void> {
    const stored = result ?? resultOf('interrupted', 'Every change was made, but not verified.')
    const Reasons = stored.Reasons.slice(0, LINES_MAX).map(shortened)
    this.update({ Wait: undefined, Result: { ...stored, Reasons } })
    const state = this.#stateAfter(result)
    this.#ending = { state, others: isSuccess(state) ? onSuccess : NO_ACTIONS }
    await this.storeResult()
  }

  hasResult(): boolean {
    return this.#ending !== undefined
  }

  /** If this fails, it must be repeated without the steps, which could lead to another result. */
  async storeResult(): Promise<void> {
    const { state, others } = defined(this.#ending, 'the result of a deployment')
    await this.#save({ state }, others)
    const fields = { stack: this.name, deployment: this.id, state }
    this.components.log.info(fields, 'a deployment has ended')
  }

  #stateAfter(result: DeploymentResult | undefined): DeploymentState {
    if (result === undefined) return 'applied'
    if (result.Kind === 'interrupted') return this.#isSuperseded ? 'superseded' : 'cancelled'
    return result.Kind === 'ready' ? 'succeeded' : 'failed'
  }

  async #save(change: Partial<Deployment>, others: () => readonly Action[]): Promise<void> {
    await this.write(() => {
      const { record } = this
      if (!isActive(record.state)) return []
      const { meta: _meta, ...before } = record
      const object = structuredClone({
        ...before,
        ...(this.#hasStarted && { ownedLabels: this.ownedLabels }),
        ...change,
        deployed: this.deployed,
        progress: withoutUndefined(this.#progress) as DeploymentProgress,
      })
      if (isDeepStrictEqual(object, before)) return []
      this.#savedMs = this.components.clock.monotonicMs()
      return [putAction('deployments', object, record), ...others()]
    })
    this.checkCancellation()
  }

  /** Proposes the actions that `derive` computes, if there are any. */
  async write(derive: () => readonly Action[]): Promise<void> {
    const { proposer, signal, nodeId } = this.components
    const { user, command } = this.record
    const options = { signal, origin: { user, command, nodeId } }
    const propose: Proposer['propose'] = async (actions) => {
      signal.throwIfAborted()
      return actions.length === 0 ? this.store : await proposer.propose(actions, options)
    }
    await proposeContended({ propose }, derive)
  }
}

function shortened(text: string): string {
  return truncate(text, LINE_LENGTH_MAX).toWellFormed()
}
