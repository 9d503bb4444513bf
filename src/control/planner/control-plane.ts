/**
 * The control loop makes the leader's decisions. It exists only while this node is the leader:
 *
 * |  commit ─► mark dirty ─► (brief delay) ─► plan one pass ─► propose one transaction ─► repeat
 *
 * At most one proposal is in flight, so each plan builds on the result of the previous one. A plan
 * that loses a race with another write (OUT_OF_SEQUENCE, for example) is dropped and recomputed
 * from the newer store. An idle cluster only checks its nodes' liveness and never writes to the
 * store.
 */
import { backoffMs } from '../../base/backoff.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { Commit } from '../../store/view.ts'
import { LeaseGranter } from '../leases/lease-granter.ts'
import type { FailureCounts } from '../plan/observations.ts'
import { Planner, type PlannerComponents, type PlannerOptions } from './planner.ts'

/** Debounce delay before a pass. It batches commits, because agents report in bursts. */
const DEBOUNCE_MS = 1

/** Interval between liveness checks while the store is changing or a node is unreachable. */
const NODE_CHECK_MS = 500

/** Initial and maximum backoff after a failed proposal. The delay doubles with each failure. */
const RETRY_MIN_MS = 5
const RETRY_MAX_MS = 1_000

/** Dependencies of the control plane. */
export interface ControlComponents extends PlannerComponents {
  readonly proposer: Proposer
  readonly clock: Clock
  readonly log: Logger
}

/** Runs the control loop while this node is the leader. */
export class ControlPlane {
  readonly #components: ControlComponents
  readonly #options: PlannerOptions
  #loop: ControlLoop | undefined

  constructor(components: ControlComponents, options: PlannerOptions) {
    this.#components = components
    this.#options = options
  }

  /** Call when this node becomes the leader. Does nothing if the loop is already running. */
  start(): void {
    this.#loop ??= new ControlLoop(this.#components, this.#options)
  }

  /** The planner of this term, or undefined if the loop is not running. */
  get planner(): Planner | undefined {
    return this.#loop?.planner
  }

  /** The granter of this term, or undefined if the loop is not running. */
  get leases(): LeaseGranter | undefined {
    return this.#loop?.leases
  }

  /** Returns the recent task failures, or undefined if the loop is not running. */
  failureCounts(): FailureCounts | undefined {
    return this.planner?.observations.failureCounts(this.#components.clock.monotonicMs())
  }

  /** Call when this node loses leadership. Resolves once no proposal is in flight. */
  async stop(): Promise<void> {
    const loop = this.#loop
    this.#loop = undefined
    await loop?.stop()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
  }
}

/** Plans and proposes changes from construction until `stop` is called. */
class ControlLoop {
  readonly leases: LeaseGranter
  readonly planner: Planner
  readonly #components: ControlComponents
  readonly #abort = new AbortController()
  readonly #unsubscribe: () => void
  readonly #done: Promise<void>
  /** Service, node or network ID → the last logged reason why it cannot be stored. */
  readonly #unstorable = new Map<string, string>()
  /** Whether anything was committed since the last pass. */
  #hasNewCommits = true
  /**
   * True when nothing has changed for a while and all nodes are reachable, so only liveness needs
   * checking.
   */
  #isQuiet = false
  /** Wakes the loop when it is idle. */
  #wakeUp: (() => void) | undefined
  #failures = 0

  constructor(components: ControlComponents, options: PlannerOptions) {
    this.#components = components
    this.leases = new LeaseGranter(components)
    this.planner = new Planner({ ...components, leases: this.leases }, options)
    this.#unsubscribe = components.store.onCommit((commit) => this.#onCommit(commit))
    this.#done = this.#run()
    // A bug in a planner must crash the process instead of leaving a leader that does nothing.
    this.#done.catch((error: unknown) => {
      components.log.error({ err: error }, 'control plane failed')
      queueMicrotask(() => {
        throw error
      })
    })
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    this.leases.close()
    this.planner.close()
    this.#abort.abort(new Error('leadership ended'))
    this.#wakeUp?.()
    await this.#done
  }

  async #run(): Promise<void> {
    const { signal } = this.#abort
    for (;;) {
      await this.#waitForWork()
      if (signal.aborted) return
      const pass = this.planner.plan()
      for (const [id, reason] of pass.unstorable) this.#logUnstorable(id, reason)
      if (pass.rules.size > 0) this.#components.log.debug({ rules: [...pass.rules] }, 'decided')
      const applied = pass.actions.length === 0 || (await this.#propose(pass.actions))
      this.#isQuiet = !this.#hasNewCommits && pass.actions.length === 0
      this.#hasNewCommits = false
      if (applied) this.#failures = 0
      else pass.reject()
    }
  }

  /**
   * Waits until the loop ends, a timer or node check is due, or something becomes dirty. In the
   * last case it waits slightly longer to batch related changes.
   */
  async #waitForWork(): Promise<void> {
    if (!this.planner.hasWork) await this.#sleep(this.#idleMs(), true)
    if (this.#abort.signal.aborted || !this.planner.hasWork) return
    await this.#sleep(this.#failures === 0 ? DEBOUNCE_MS : this.#retryMs(), false)
  }

  #idleMs(): number {
    const nowMs = this.#components.clock.monotonicMs()
    const checkMs = this.#isQuiet
      ? Math.max(NODE_CHECK_MS, this.planner.nodeCheckIntervalMs)
      : NODE_CHECK_MS
    return Math.max(0, Math.min(checkMs, this.planner.nextWakeMs - nowMs))
  }

  #retryMs(): number {
    return backoffMs(this.#failures - 1, { minMs: RETRY_MIN_MS, maxMs: RETRY_MAX_MS })
  }

  /** Resolves after `delayMs`, on `stop`, or, if `wakeable`, when something becomes dirty. */
  #sleep(delayMs: number, wakeable: boolean): Promise<void> {
    return new Promise((resolve) => {
      const done = (): void => {
        timer.cancel()
        this.#wakeUp = undefined
        resolve()
      }
      const timer: Timer = this.#components.clock.after(delayMs, done)
      this.#wakeUp = () => {
        if (wakeable || this.#abort.signal.aborted) done()
      }
    })
  }

  /** Logs, once per reason, that an object is blocked until its spec changes. */
  #logUnstorable(id: string, reason: string): void {
    if (this.#unstorable.get(id) === reason) return
    this.#unstorable.set(id, reason)
    const { store, log } = this.#components
    const service = store.get('services', id)?.spec.Name
    log.warn({ id, service, reason }, 'object is too large to store; waiting for a smaller spec')
  }

  /** Returns false if the plan must be recomputed. */
  async #propose(actions: readonly Action[]): Promise<boolean> {
    const { proposer, random, log } = this.#components
    const options = { requestId: newIdentifier(random), signal: this.#abort.signal }
    try {
      await proposer.propose(actions, options)
      return true
    } catch (error) {
      if (!isSwarmError(error) && !this.#abort.signal.aborted) throw error
      this.#failures += 1
      const fields = { err: error, actions: actions.length, failures: this.#failures }
      if (this.#failures === 1) log.debug(fields, 'plan was rejected; replanning')
      else log.warn(fields, 'plans are being rejected repeatedly; replanning')
      return false
    }
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'changes' && this.#unstorable.size > 0) {
      for (const { id, after } of commit.changes)
        if (after === undefined) this.#unstorable.delete(id)
    }
    const shouldWake = this.planner.hasWork || this.#isQuiet
    this.#hasNewCommits = true
    this.#isQuiet = false
    if (shouldWake) this.#wakeUp?.()
  }
}
