/**
 * The control loop: what the leader decides. Exists only while this node leads:
 *
 *   commit ─► mark dirty ─► (settle a moment) ─► plan one pass ─► propose one transaction ─► again
 *
 * At most one proposal is under way, so a plan always builds on what the one before did. A plan
 * that was overtaken (OUT_OF_SEQUENCE …) is dropped and made again from the newer store; between
 * passes only observations and what is dirty are kept. In an idle cluster the store is read twice a
 * second and never written.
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
import { Plan, type TaskOpener } from './plan.ts'
import { planPass } from './planner.ts'
import { isAllocated } from './allocator/endpoints.ts'
import { Observations } from './observations.ts'

/** How long commits may gather before a pass: agents report in bursts. */
const CONTROL_SETTLE_MS = 1

/** How often nodes are checked for signs of life while anything changes or one is silent. */
const NODE_CHECK_MS = 500

/** First and longest wait after a proposal failed; doubles between. */
const RETRY_FIRST_MS = 5
const RETRY_LONGEST_MS = 1_000

/** What the control plane is built from. */
export interface ControlComponents {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly reachability: Reachability
  /** Absent where nothing is sealed. */
  readonly sealedSpecs?: TaskOpener
}

/** Options of a control plane. */
export interface ControlOptions {
  /** This node. */
  readonly nodeId: string
}

/** What one pass came to. */
interface Pass {
  readonly actions: readonly Action[]
  /** Something was left undone for lack of room. */
  readonly cut: boolean
  /** Marks dirty again what the pass took up. */
  readonly restore: () => void
}

/** Plans and proposes from its construction until `end`: while this node leads. */
export class ControlLoop {
  readonly #components: ControlComponents
  readonly #observations: Observations
  readonly #nodes: NodePlanner
  readonly #abort = new AbortController()
  readonly #unsubscribe: () => void
  readonly #done: Promise<void>
  readonly #dirtyServices = new Set<string>()
  readonly #dirtyNodes = new Set<string>()
  /** Service id → when to look at it again. */
  readonly #wakes = new Map<string, number>()
  /** Id of a service, node or network → why something of it cannot be stored, as logged last. */
  readonly #unstorable = new Map<string, string>()
  #dirty = true
  /** Whether anything was committed since the last pass. */
  #isChanged = true
  /** Nothing has changed for a while and all nodes are there: only their silence would be news. */
  #isQuiet = false
  /** Ends the wait of an idle loop. */
  #poke: (() => void) | undefined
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
    // A bug in a planner must stop the process, not end in a silent leader.
    this.#done.catch((error: unknown) => {
      components.log.error({ err: errorText(error) }, 'control plane failed')
      queueMicrotask(() => {
        throw error
      })
    })
  }

  async end(): Promise<void> {
    this.#unsubscribe()
    this.#abort.abort(new Error('leadership ended'))
    this.#poke?.()
    await this.#done
  }

  async #run(): Promise<void> {
    const { signal } = this.#abort
    for (;;) {
      await this.#idle()
      if (signal.aborted) return
      this.#markDue()
      const pass = this.#plan()
      const applied = pass.actions.length === 0 || (await this.#propose(pass.actions))
      this.#isQuiet = !this.#isChanged && pass.actions.length === 0
      this.#isChanged = false
      if (applied) this.#failures = 0
      if (!applied || pass.cut) pass.restore()
    }
  }

  /**
   * Waits for the end, for dirt (then a moment more, for its company), a due wake or the next node
   * check.
   */
  async #idle(): Promise<void> {
    if (!this.#dirty) await this.#sleep(this.#idleMs(), true)
    if (this.#abort.signal.aborted || !this.#dirty) return
    await this.#sleep(this.#failures === 0 ? CONTROL_SETTLE_MS : this.#retryMs(), false)
  }

  #idleMs(): number {
    const nowMs = this.#components.clock.monotonicMs()
    const nextMs = Math.min(...this.#wakes.values())
    const checkMs = this.#isQuiet ? Math.max(NODE_CHECK_MS, this.#nodes.restMs) : NODE_CHECK_MS
    return Math.max(0, Math.min(checkMs, nextMs - nowMs))
  }

  #retryMs(): number {
    return backoffMs(this.#failures - 1, { minMs: RETRY_FIRST_MS, maxMs: RETRY_LONGEST_MS })
  }

  /** Resolves after `delayMs`, on `end`, and if `wakeable` on dirt. */
  #sleep(delayMs: number, wakeable: boolean): Promise<void> {
    return new Promise((resolve) => {
      const done = (): void => {
        timer.cancel()
        this.#poke = undefined
        resolve()
      }
      const timer: Timer = this.#components.clock.after(delayMs, done)
      this.#poke = () => {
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
    const moment = { nowMs: clock.monotonicMs(), at: wallTimeText(clock.wallMs()), random }
    const plan = new Plan(store, moment, this.#components.sealedSpecs)
    planPass(plan, { services, nodes }, { nodes: this.#nodes, observations: this.#observations })
    for (const [serviceId, atMs] of plan.wakes) this.#wakes.set(serviceId, atMs)
    for (const [id, reason] of plan.unstorable) this.#noteUnstorable(id, reason)
    const restore = (): void => {
      for (const id of services) this.#dirtyServices.add(id)
      for (const id of nodes) this.#dirtyNodes.add(id)
      this.#dirty = true
    }
    return { actions: plan.actions(), cut: plan.cut, restore }
  }

  /** Says once why something cannot go on before its spec changes. */
  #noteUnstorable(id: string, reason: string): void {
    if (this.#unstorable.get(id) === reason) return
    this.#unstorable.set(id, reason)
    const { store, log } = this.#components
    const service = store.get('services', id)?.spec.Name
    log.warn({ id, service, reason }, 'too large to be stored; waits until its spec is smaller')
  }

  /** Returns false when the plan has to be made anew. */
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
      if (this.#failures === 1) log.debug(fields, 'plan was refused; planning anew')
      else log.warn(fields, 'plans are refused; planning anew')
      return false
    }
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'restored') this.#markAll()
    else for (const change of commit.changes) this.#onChange(change)
    const isNews = this.#dirty || this.#isQuiet
    this.#isChanged = true
    this.#isQuiet = false
    if (isNews) this.#poke?.()
  }

  #onChange(change: Change): void {
    const nowMs = this.#components.clock.monotonicMs()
    if (change.after === undefined) {
      this.#unstorable.delete(change.id)
      this.#wakes.delete(change.id)
    }
    switch (change.table) {
      case 'tasks':
        this.#observations.onTask(change.before, change.after, nowMs)
        this.#markService((change.after ?? change.before)?.serviceId)
        if (change.after === undefined) this.#onTaskGone(change.before)
        return
      case 'services':
        this.#markService(change.id)
        if (!isDeepStrictEqual(change.before?.endpoint, change.after?.endpoint)) this.#markBlocked()
        return
      case 'nodes':
        this.#dirtyNodes.add(change.id)
        if (change.after === undefined) this.#observations.forgetNode(change.id)
        this.#markServices()
        // Also of services that are gone.
        this.#markOwners(this.#components.store.find('tasks', 'nodeId', change.id))
        return
      case 'cluster':
      case 'networks':
        this.#markServices()
        return
      case 'attachments':
        // A task may wait for its address.
        this.#markServices()
        return
      default:
      // Nothing is planned from other tables.
    }
  }

  /** Nothing rests on a node that is gone itself. */
  #onTaskGone(task: Task | undefined): void {
    if (task === undefined || this.#components.store.get('nodes', task.nodeId) === undefined) return
    this.#observations.restAddress(task)
  }

  #markService(serviceId: string | undefined): void {
    if (serviceId === undefined) return
    this.#dirtyServices.add(serviceId)
    this.#dirty = true
  }

  #markOwners(objects: readonly { readonly serviceId: string }[]): void {
    for (const { serviceId } of objects) if (serviceId !== '') this.#dirtyServices.add(serviceId)
  }

  /** Services that wait for ports or addresses: another one may have given up its own. */
  #markBlocked(): void {
    for (const service of this.#components.store.list('services')) {
      if (!isAllocated(service)) this.#markService(service.id)
    }
  }

  #markServices(): void {
    this.#dirty = true
    for (const service of this.#components.store.list('services')) {
      this.#dirtyServices.add(service.id)
    }
  }

  /** Everything, also what names services or nodes that are gone. */
  #markAll(): void {
    const { store } = this.#components
    this.#observations.begin(store)
    this.#markServices()
    this.#markOwners(store.list('tasks'))
    this.#markOwners(store.list('slotVolumes'))
    for (const node of store.list('nodes')) this.#dirtyNodes.add(node.id)
  }

  #markDue(): void {
    const nowMs = this.#components.clock.monotonicMs()
    for (const [serviceId, atMs] of this.#wakes) {
      if (atMs > nowMs) continue
      this.#wakes.delete(serviceId)
      this.#dirtyServices.add(serviceId)
    }
  }
}
