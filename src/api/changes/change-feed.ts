/**
 * Watches the node on behalf of all clients of `GET /skein/changes`, so that summaries and problems
 * are computed once however many clients there are. A feed exists only while it has a client.
 */
import { isDeepStrictEqual } from 'node:util'
import { wallTimeText, type Timer } from '../../base/clock.ts'
import type { LoggedEvent } from '../../base/event-log.ts'
import { Listeners } from '../../base/listeners.ts'
import { nextChange } from '../../base/wait-until.ts'
import type { Commit } from '../../store/view.ts'
import type { ApiComponents } from '../components.ts'
import type { SwarmContext } from '../../cluster/interfaces.ts'
import { replicaStatusReport } from '../problems/list-problems.ts'
import type { StatusReport } from '../problems/status-report.ts'
import type { ProblemSources } from '../problems/store-facts.ts'
import { HEARTBEAT_MS } from './change-json.ts'
import type { ChangeFrame, EventSummary, Freshness, SourceSummary } from './change-json.ts'
import { eventSummary } from './event-summaries.ts'
import { ReplicaSummaries } from './replica-summaries.ts'
import { EVENTS_MAX, Subscriber, type FeedState } from './subscriber.ts'
import { loadProblemChecks } from '../problems/feature-problems.ts'
import { standbyView } from '../standbys/standby-view.ts'

/** The minimum time between frames for commits. Commits within this time share one frame. */
export const COALESCE_MS = 20

/** Interval of the check for changes that are not commits, such as a new leader. */
export const POLL_MS = 1_000

export interface FeedComponents extends ProblemSources, Pick<ApiComponents, 'onCommit' | 'events'> {
  context(): Pick<SwarmContext, 'store' | 'sealedStore'> | undefined
}

interface FrameOptions {
  readonly isReadOnly: boolean
  readonly signal: AbortSignal
}

/** Returns a function that streams one client's frames. Concurrent clients share one feed. */
export function changeStreams(
  components: FeedComponents,
): (options: FrameOptions) => AsyncGenerator<ChangeFrame, void> {
  let shared: ChangeFeed | undefined
  return async function* (options) {
    const feed = (shared ??= new ChangeFeed(components))
    try {
      yield* feed.frames(options)
    } finally {
      if (shared === feed && !feed.hasClients) {
        feed[Symbol.dispose]()
        shared = undefined
      }
    }
  }
}

class ChangeFeed implements Disposable {
  readonly #components: FeedComponents
  readonly #subscriptions = new DisposableStack()
  readonly #subscribers = new Set<Subscriber>()
  /** Wakes the clients that are waiting for an update. */
  readonly #updates = new Listeners()
  #state: FeedState
  /** Whether all summaries must be built again, as after a snapshot was restored. */
  #needsRebuild = false
  /** Held until the next refresh, so that an event arrives together with its effects. */
  #events: readonly EventSummary[] = []
  #failure: { readonly error: unknown } | undefined
  #pollTimer: Timer
  #refreshTimer: Timer | undefined
  /** The monotonic time for which the last refresh after a commit was scheduled. */
  #scheduledMs = Number.NEGATIVE_INFINITY

  constructor(components: FeedComponents) {
    this.#components = components
    this.#state = this.#readState(undefined)
    this.#subscriptions.defer(components.onCommit((commit) => this.#onCommit(commit)))
    this.#subscriptions.defer(components.events.subscribe((event) => this.#onEvent(event)))
    this.#pollTimer = components.clock.after(POLL_MS, () => this.#poll())
  }

  get hasClients(): boolean {
    return this.#subscribers.size > 0
  }

  /** @yields one client's frames, until `signal` aborts */
  async *frames({ isReadOnly, signal }: FrameOptions): AsyncGenerator<ChangeFrame, void> {
    const { clock, events } = this.#components
    // A client that has just made a change must find it in its first frame.
    if (this.hasClients) this.#refresh()
    const subscriber = new Subscriber({ isReadOnly })
    subscriber.addEvents(events.history().flatMap((event) => eventSummary(event) ?? []))
    this.#subscribers.add(subscriber)
    try {
      while (!signal.aborted) {
        if (this.#failure !== undefined) throw this.#failure.error
        const header = { Time: wallTimeText(clock.wallMs()), Freshness: this.#freshness() }
        yield { ...header, ...subscriber.take(this.#state) }
        await this.#untilUpdate(subscriber, signal)
      }
    } finally {
      this.#subscribers.delete(subscriber)
    }
  }

  [Symbol.dispose](): void {
    this.#subscriptions.dispose()
    this.#pollTimer.cancel()
    this.#refreshTimer?.cancel()
  }

  /** Resolves when there is something to send, a heartbeat is due, or `signal` aborts. */
  async #untilUpdate(subscriber: Subscriber, signal: AbortSignal): Promise<void> {
    const isDue = (): boolean => this.#failure !== undefined || subscriber.hasUpdate(this.#state)
    if (signal.aborted || isDue()) return
    const timeout = { clock: this.#components.clock, afterMs: HEARTBEAT_MS }
    using change = nextChange({ sources: [this.#updates.subscribe], signal, timeout }, isDue)
    await change.happened
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'restored') this.#needsRebuild = true
    else for (const change of commit.changes) this.#state.replica?.onChange(change)
    this.#scheduleRefresh()
  }

  #onEvent(event: LoggedEvent): void {
    const summary = eventSummary(event)
    if (summary === undefined) return
    this.#events = [...this.#events, summary].slice(-EVENTS_MAX)
    this.#scheduleRefresh()
  }

  #scheduleRefresh(): void {
    const { clock } = this.#components
    if (this.#refreshTimer !== undefined) return
    const nowMs = clock.monotonicMs()
    this.#scheduledMs = Math.max(nowMs, Math.min(nowMs, this.#scheduledMs) + COALESCE_MS)
    this.#refreshTimer = clock.after(this.#scheduledMs - nowMs, () => this.#refresh())
  }

  #poll(): void {
    this.#pollTimer = this.#components.clock.after(POLL_MS, () => this.#poll())
    void loadProblemChecks(this.#components)
    // The leader and the state of the links are part of the nodes' summaries.
    this.#state.replica?.nodes.markAll()
    this.#state.replica?.markPairs()
    this.#refresh()
  }

  #refresh(): void {
    this.#refreshTimer?.cancel()
    this.#refreshTimer = undefined
    this.#failure = undefined
    for (const subscriber of this.#subscribers) subscriber.addEvents(this.#events)
    this.#events = []
    try {
      this.#state = this.#readState(this.#state)
      const { replica } = this.#state
      if (replica !== undefined) {
        const changed = replica.refresh()
        for (const subscriber of this.#subscribers) subscriber.addChanges(changed, replica)
      }
    } catch (error) {
      // Thrown from a timer, the error would stop the daemon. It ends the streams instead.
      this.#failure = { error }
      this.#needsRebuild = true
    }
    this.#updates.notify()
  }

  /** Reads the node's state, and reuses the parts of `before` that have not changed. */
  #readState(before: FeedState | undefined): FeedState {
    const source = sourceSummary(this.#components)
    const isActive = source.State === 'active'
    const status = replicaStatusReport(this.#components)
    const isSameStatus = before && isDeepStrictEqual(identityOf(before.status), identityOf(status))
    return {
      source: before && isDeepStrictEqual(before.source, source) ? before.source : source,
      status: isSameStatus === true ? before.status : status,
      isCurrent: isActive && this.#components.swarm.freshness().isCurrent,
      replica: isActive ? this.#followReplica(before?.replica) : undefined,
    }
  }

  #followReplica(before: ReplicaSummaries | undefined): ReplicaSummaries | undefined {
    const context = this.#components.context()
    const store = context?.sealedStore ?? context?.store
    if (store === before?.store && !this.#needsRebuild) return before
    this.#needsRebuild = false
    return (
      store &&
      new ReplicaSummaries(store, this.#components.swarm, (task) =>
        standbyView(this.#components).shown(task),
      )
    )
  }

  #freshness(): Freshness {
    const { isCurrent } = this.#state
    const { ageMs } = this.#components.swarm.freshness()
    return {
      IsCurrent: isCurrent,
      ...(!isCurrent && ageMs !== undefined && { AgeMs: Math.round(ageMs) }),
    }
  }
}

function sourceSummary(components: FeedComponents): SourceSummary {
  const { nodeId, state, controlAvailable } = components.swarm.status()
  const { hostname, engineVersion } = components.describe()
  return {
    NodeID: nodeId,
    Name: hostname,
    Version: engineVersion,
    State: state,
    IsManager: controlAvailable,
  }
}

/** Leaves out the estimates and ages, which drift while nothing changes. */
function identityOf(status: StatusReport): object {
  return {
    ...status,
    Standbys: status.Standbys?.map(
      ({ DataAgeSeconds: _age, PausedPercent: _share, ...standby }) => standby,
    ),
    Problems: status.Problems.map(({ Since: _since, ...problem }) => problem),
  }
}
