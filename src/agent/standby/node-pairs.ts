/** Keeps this node's pairs in step with the store, its disk, its partners and its tasks. */
import { delay, type Timer } from '../../base/clock.ts'
import type { BaseComponents } from '../../base/components.ts'
import { errorText } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import { Listeners } from '../../base/listeners.ts'
import { pairsOf, partnerOf } from '../../store/specs/standby.ts'
import { slotKey, type Task } from '../../store/tables/tasks.ts'
import { HEARTBEAT_MS, SILENCE_MS, type PairMessage } from '../../store/takeover-rule.ts'
import type { StoreView } from '../../store/view.ts'
import type { TaskHook } from '../task-hooks.ts'
import type { TaskRunner } from '../task-runner.ts'
import { HostLink } from './host-link.ts'
import type { LocalPairs, PairCopies, PairHost, PairState } from './interfaces.ts'
import { PairFile, type SavedSide } from './pair-file.ts'
import { PairSide, type SideComponents } from './pair-side.ts'
import { PartnerLink, type LinkComponents } from './partner-link.ts'

export interface PairComponents extends BaseComponents {
  readonly store: StoreView
  readonly taskHooks?: readonly TaskHook[]
  runners(): readonly TaskRunner[]
}

/** Leaves the daemon time to stop before systemd's timeout, which is 90 s in older units. */
const YIELD_TIMEOUT_MS = 60_000
/** At a shutdown, a standby that is busy or silent gets this long to ask for the task. */
const ANSWER_WAIT_MS = 15_000

type Components = PairComponents & LinkComponents & { readonly host: PairHost }

interface Options {
  readonly nodeId: string
  readonly path: string
}

export class NodePairs implements LocalPairs {
  readonly #components: Components
  readonly #nodeId: string
  readonly #file: PairFile
  readonly #host: HostLink
  /** By slot key. */
  readonly #sides = new Map<string, PairSide>()
  readonly #links = new Map<string, PartnerLink>()
  readonly #listeners = new Listeners()
  readonly onChange = this.#listeners.subscribe
  readonly #closed = new AbortController()
  readonly #opening: Lazy<PairCopies | undefined>
  #copies: PairCopies | undefined
  #copiesError: string | undefined
  #savedIndex = 0
  #hasNewRecords = true
  #tickTimer: Timer | undefined
  #isAwake = false
  #updatedMs: number

  private constructor(components: Components, { nodeId, path }: Options) {
    this.#components = components
    this.#nodeId = nodeId
    this.#file = new PairFile(path, components.log)
    this.#host = new HostLink(components)
    this.#updatedMs = components.clock.monotonicMs()
    const hook = components.taskHooks?.find((each) => each.openPairCopies !== undefined)
    this.#opening = new Lazy(async () => await hook?.openPairCopies?.(this))
  }

  static async open(components: Components, options: Options): Promise<NodePairs> {
    const pairs = new NodePairs(components, options)
    const { seenIndex, sides } = await pairs.#file.read()
    for (const side of sides) {
      if (partnerOf(side.pair, options.nodeId) === undefined) continue
      pairs.#savedIndex = seenIndex
      pairs.#add(side)
    }
    await pairs.#host.open([...pairs.#sides.values()])
    return pairs
  }

  async start(): Promise<void> {
    this.#update()
    await this.#openCopies()
  }

  async close(): Promise<void> {
    if (this.#closed.signal.aborted) return
    this.#closed.abort()
    this.#tickTimer?.cancel()
    for (const side of this.#sides.values()) side.close('the daemon is stopping')
    await Promise.all([...this.#links.values()].map((link) => link.settled()))
    await this.#host.settled()
    await (await this.#opening.peek())?.[Symbol.asyncDispose]()
    await this.#file.settled()
  }

  /** Resolves when each standby has its final copy and is starting, or is unable to. */
  async yieldToStandbys(): Promise<void> {
    const { clock } = this.#components
    for (const side of this.#sides.values()) side.isLeaving = true
    for (let waitedMs = 0; waitedMs < YIELD_TIMEOUT_MS; waitedMs += HEARTBEAT_MS) {
      const isPending = ({ rule, state: { isPrimary, partner, verdict } }: PairSide): boolean => {
        if (!isPrimary || partner?.isLeaving === true) return false
        if (partner === undefined) return rule.silentMs(clock.monotonicMs()) < ANSWER_WAIT_MS
        return partner.activity === 'idle' && (verdict === 'yield' || waitedMs < ANSWER_WAIT_MS)
      }
      if (!this.#sides.values().some(isPending)) return
      await delay(clock, HEARTBEAT_MS)
    }
  }

  list(): readonly PairState[] {
    return [...this.#sides.values()].map(({ state }) => state)
  }

  sideOf(task: Task): PairSide | undefined {
    return this.#sides.get(slotKey(task))
  }

  onHeartbeat(from: string, messages: readonly PairMessage[]): readonly PairMessage[] {
    return this.#links.get(from)?.onCall(messages) ?? []
  }

  onCommit(changesStandbys: boolean): void {
    this.#hasNewRecords ||= changesStandbys
    if (this.#hasNewRecords) this.wake()
  }

  /** Decides again after the caller has finished. */
  wake(): void {
    if (this.#isAwake) return
    this.#isAwake = true
    queueMicrotask(() => {
      this.#isAwake = false
      this.#update()
    })
  }

  #tick(): void {
    this.#tickTimer = undefined
    if (this.#copiesError !== undefined) void this.#openCopies()
    this.#update()
    for (const link of this.#links.values()) link.tick()
    this.#host.update([...this.#sides.values()])
  }

  /** A failure is shown as the standby's obstacle, and must not keep the primary from running. */
  async #openCopies(): Promise<void> {
    try {
      this.#copies = await this.#opening.get()
      this.#copiesError = undefined
    } catch (error) {
      this.#copiesError = errorText(error)
    }
  }

  #update(): void {
    if (this.#closed.signal.aborted) return
    const { clock, store } = this.#components
    this.#detectStall()
    const hasSynced = this.#maybeSync()
    const runners = this.#components.runners()
    const slots = Map.groupBy(runners, ({ task }) => slotKey(task))
    const changed = [...this.#sides].filter(([key, side]) => side.update(slots.get(key) ?? []))
    const sides = [...this.#sides.values()].map(({ saved }) => saved)
    this.#file.save({ seenIndex: Math.max(store.index, this.#savedIndex), sides })
    // One more tick tells the host that the last pair is gone.
    if (sides.length > 0 || hasSynced)
      this.#tickTimer ??= clock.after(HEARTBEAT_MS, () => this.#tick())
    if (changed.length === 0 && !hasSynced) return
    this.#listeners.notify()
    // The tasks learn of a commit in a timer. One that it shuts down must not start before that.
    if (hasSynced) this.#forwardShutdowns(runners)
    for (const runner of runners) runner.recheck()
    for (const [, side] of changed) this.#links.get(side.partnerNodeId)?.announce()
  }

  #forwardShutdowns(runners: readonly TaskRunner[]): void {
    for (const runner of runners.filter(({ gatePosition }) => gatePosition === 'waiting')) {
      const task = this.#components.store.get('tasks', runner.id)
      if (task !== undefined) runner.update(task)
    }
  }

  #detectStall(): void {
    const nowMs = this.#components.clock.monotonicMs()
    const gapMs = nowMs - this.#updatedMs
    this.#updatedMs = nowMs
    if (gapMs > SILENCE_MS) for (const { rule } of this.#sides.values()) rule.onStall(gapMs, nowMs)
  }

  #maybeSync(): boolean {
    const { store } = this.#components
    if (!this.#hasNewRecords || store.index < this.#savedIndex) return false
    this.#hasNewRecords = false
    const serviceIds = [...this.#sides.values()].map(({ pair }) => pair.serviceId)
    const recorded = pairsOf(store, this.#nodeId, serviceIds)
    for (const [key, side] of this.#sides) {
      const pair = recorded.find(({ id }) => id === side.pair.id)
      if (pair !== undefined) side.onRecorded(pair)
      else if (this.#sides.delete(key)) side.close('the leader has removed it')
    }
    for (const pair of recorded)
      if (!this.#sides.has(slotKey(pair))) this.#add({ pair, turn: pair.turn })
    for (const nodeId of this.#links.keys())
      if (this.#sidesWith(nodeId).length === 0) this.#links.delete(nodeId)
    return true
  }

  #add(saved: SavedSide): void {
    const components: SideComponents = {
      ...this.#components,
      copyOf: (local) =>
        this.#copies?.copyOf(local) ?? { state: 'missing', error: this.#copiesError },
      isAlone: (nodeId) => this.#links.get(nodeId)?.isAlone === true,
      wake: () => this.wake(),
    }
    const side = new PairSide(components, { ...saved, nodeId: this.#nodeId })
    const { partnerNodeId: nodeId } = side
    this.#sides.set(slotKey(saved.pair), side)
    if (this.#links.has(nodeId)) return
    const partner = {
      nodeId,
      signal: this.#closed.signal,
      sides: () => this.#sidesWith(nodeId),
      onChange: () => this.#update(),
    }
    this.#links.set(nodeId, new PartnerLink(this.#components, partner))
  }

  #sidesWith(nodeId: string): PairSide[] {
    return [...this.#sides.values()].filter(({ partnerNodeId }) => partnerNodeId === nodeId)
  }
}
