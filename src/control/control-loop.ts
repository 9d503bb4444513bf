/**
 * The control loop makes the leader's decisions. It exists only while this node is the leader:
 *
 * |  commit ─► mark dirty ─► (brief delay) ─► plan one pass ─► propose one transaction ─► repeat
 *
 * At most one proposal is in flight, so each plan builds on the result of the previous one. A plan
 * that loses a race with another write (OUT_OF_SEQUENCE, for example) is dropped and recomputed
 * from the newer store. Only the observations and the dirty sets survive between passes. An idle
 * cluster reads the store twice a second and never writes to it.
 */
import { isDeepStrictEqual } from 'node:util'
import { backoffMs } from '../base/backoff.ts'
import { wallTimeText, type Clock, type Timer } from '../base/clock.ts'
import { errorText, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import { newIdentifier } from '../base/identifiers.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { Action, Proposer } from '../store/transactions/transaction.ts'
import type { Change, Commit, StoreView } from '../store/view.ts'
import { NodePlanner, type Reachability } from './node-planner.ts'
import { Plan, type TaskDecryptor } from './plan.ts'
import { planPass } from './planner.ts'
import { isAllocated } from './allocator/endpoints.ts'
import { Observations, type FailureCounts } from './observations.ts'

/** Debounce delay before a pass. It batches commits, because agents report in bursts. */
const DEBOUNCE_MS = 1

/** Interval between liveness checks while the store is changing or a node is unreachable. */
const NODE_CHECK_MS = 500

/** Initial and maximum backoff after a failed proposal. The delay doubles with each failure. */
const RETRY_MIN_MS = 5
const RETRY_MAX_MS = 1_000

/** Dependencies of the control plane. */
export interface ControlComponents {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly reachability: Reachability
  /** Decrypts sealed task specs. Undefined if nothing is sealed. */
  readonly sealedSpecs?: TaskDecryptor
}

export interface ControlOptions {
  /** ID of this node. */
  readonly nodeId: string
}

/** The result of one planning pass. */
interface Pass {
  readonly actions: readonly Action[]
  /** Whether some work did not fit in the transaction. */
  readonly truncated: boolean
  /** Marks the services and nodes of this pass dirty again. */
  readonly restore: () => void
}

/** Plans and proposes changes from construction until `stop` is called. */
export class ControlLoop {
  readonly #components: ControlComponents
  readonly #observations: Observations
  readonly #nodes: NodePlanner
  readonly #abort = new AbortController()
  readonly #unsubscribe: () => void
  readonly #done: Promise<void>
  readonly #dirtyServices = new Set<string>()
  readonly #dirtyNodes = new Set<string>()
  /** Service ID → time at which to plan the service again. */
  readonly #wakeTimes = new Map<string, number>()
  /** Service, node or network ID → the last logged reason why it cannot be stored. */
  readonly #unstorable = new Map<string, string>()
  #dirty = true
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

  constructor(components: ControlComponents, options: ControlOptions) {
    this.#components = components
    this.#observations = new Observations(components.clock.monotonicMs())
    this.#nodes = new NodePlanner(components.reachability, {
      selfId: options.nodeId,
    })
    this.#unsubscribe = components.store.onCommit((commit) => this.#onCommit(commit))
    this.#markAll()
    this.#done = this.#run()
    // A bug in a planner must crash the process instead of leaving a leader that does nothing.
    this.#done.catch((error: unknown) => {
      components.log.error({ err: errorText(error) }, 'control plane failed')
      queueMicrotask(() => {
        throw error
      })
    })
  }

  failureCounts(): FailureCounts {
    return this.#observations.failureCounts(this.#components.clock.monotonicMs())
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    this.#abort.abort(new Error('leadership ended'))
    this.#wakeUp?.()
    await this.#done
  }

  async #run(): Promise<void> {
    const { signal } = this.#abort
    for (;;) {
      await this.#waitForWork()
      if (signal.aborted) return
      this.#markExpiredTimers()
      const pass = this.#plan()
      const applied = pass.actions.length === 0 || (await this.#propose(pass.actions))
      this.#isQuiet = !this.#hasNewCommits && pass.actions.length === 0
      this.#hasNewCommits = false
      if (applied) this.#failures = 0
      if (!applied || pass.truncated) pass.restore()
    }
  }

  /**
   * Waits until the loop ends, a timer or node check is due, or something becomes dirty. In the
   * last case it waits slightly longer to batch related changes.
   */
  async #waitForWork(): Promise<void> {
    if (!this.#dirty) await this.#sleep(this.#idleMs(), true)
    if (this.#abort.signal.aborted || !this.#dirty) return
    await this.#sleep(this.#failures === 0 ? DEBOUNCE_MS : this.#retryMs(), false)
  }

  #idleMs(): number {
    const nowMs = this.#components.clock.monotonicMs()
    const nextMs = Math.min(...this.#wakeTimes.values())
    const checkMs = this.#isQuiet
      ? Math.max(NODE_CHECK_MS, this.#nodes.checkIntervalMs)
      : NODE_CHECK_MS
    return Math.max(0, Math.min(checkMs, nextMs - nowMs))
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

  #plan(): Pass {
    const { store, clock, random } = this.#components
    const services = new Set(this.#dirtyServices)
    const nodes = new Set(this.#dirtyNodes)
    this.#dirtyServices.clear()
    this.#dirtyNodes.clear()
    this.#dirty = false
    const context = { nowMs: clock.monotonicMs(), at: wallTimeText(clock.wallMs()), random }
    const plan = new Plan(store, context, this.#components.sealedSpecs)
    planPass(plan, { services, nodes }, { nodes: this.#nodes, observations: this.#observations })
    for (const [serviceId, atMs] of plan.wakeTimes) this.#wakeTimes.set(serviceId, atMs)
    for (const [id, reason] of plan.unstorable) this.#logUnstorable(id, reason)
    const restore = (): void => {
      for (const id of services) this.#dirtyServices.add(id)
      for (const id of nodes) this.#dirtyNodes.add(id)
      this.#dirty = true
    }
    return { actions: plan.actions(), truncated: plan.truncated, restore }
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
      const fields = { err: errorText(error), actions: actions.length, failures: this.#failures }
      if (this.#failures === 1) log.debug(fields, 'plan was rejected; replanning')
      else log.warn(fields, 'plans are being rejected repeatedly; replanning')
      return false
    }
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'restored') this.#markAll()
    else for (const change of commit.changes) this.#onChange(change)
    const shouldWake = this.#dirty || this.#isQuiet
    this.#hasNewCommits = true
    this.#isQuiet = false
    if (shouldWake) this.#wakeUp?.()
  }

  #onChange(change: Change): void {
    const nowMs = this.#components.clock.monotonicMs()
    if (change.after === undefined) {
      this.#unstorable.delete(change.id)
      this.#wakeTimes.delete(change.id)
    }
    switch (change.table) {
      case 'tasks':
        this.#observations.onTask(change.before, change.after, nowMs)
        this.#markService((change.after ?? change.before)?.serviceId)
        if (change.after === undefined) this.#onTaskRemoved(change.before)
        return
      case 'services':
        this.#markService(change.id)
        if (!isDeepStrictEqual(change.before?.endpoint, change.after?.endpoint))
          this.#markUnallocatedServices()
        return
      case 'nodes':
        this.#dirtyNodes.add(change.id)
        if (change.after === undefined) this.#observations.forgetNode(change.id)
        this.#markAllServices()
        // This includes services that have been removed but still have tasks on the node.
        this.#markOwningServices(this.#components.store.find('tasks', 'nodeId', change.id))
        return
      case 'cluster':
      case 'networks':
        this.#markAllServices()
        return
      case 'attachments':
        // A task may be waiting for the attachment's address.
        this.#markAllServices()
        return
      default:
      // No planner reads the other tables.
    }
  }

  /** Delays reuse of the task's address, unless its node has been removed too. */
  #onTaskRemoved(task: Task | undefined): void {
    if (task === undefined || this.#components.store.get('nodes', task.nodeId) === undefined) return
    this.#observations.delayAddressReuse(task)
  }

  #markService(serviceId: string | undefined): void {
    if (serviceId === undefined) return
    this.#dirtyServices.add(serviceId)
    this.#dirty = true
  }

  #markOwningServices(objects: readonly { readonly serviceId: string }[]): void {
    for (const { serviceId } of objects) if (serviceId !== '') this.#dirtyServices.add(serviceId)
  }

  /**
   * Marks services that are waiting for ports or addresses, which another service may have
   * released.
   */
  #markUnallocatedServices(): void {
    for (const service of this.#components.store.list('services')) {
      if (!isAllocated(service)) this.#markService(service.id)
    }
  }

  #markAllServices(): void {
    this.#dirty = true
    for (const service of this.#components.store.list('services')) {
      this.#dirtyServices.add(service.id)
    }
  }

  /** Marks everything dirty, including removed services that tasks or volumes still refer to. */
  #markAll(): void {
    const { store } = this.#components
    this.#observations.syncWithStore(store)
    this.#markAllServices()
    this.#markOwningServices(store.list('tasks'))
    this.#markOwningServices(store.list('slotVolumes'))
    for (const node of store.list('nodes')) this.#dirtyNodes.add(node.id)
  }

  #markExpiredTimers(): void {
    const nowMs = this.#components.clock.monotonicMs()
    for (const [serviceId, atMs] of this.#wakeTimes) {
      if (atMs > nowMs) continue
      this.#wakeTimes.delete(serviceId)
      this.#dirtyServices.add(serviceId)
    }
  }
}
