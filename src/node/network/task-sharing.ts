/**
 * Sends the state of this node's tasks directly to other nodes while the store does not have it,
 * and collects their reports in a {@link LiveView}. It does not wait until the leader is known to
 * be lost, because that can take minutes on a metered link.
 *
 * Invariants:
 * - Nothing is sent while a leader commits this node's changes promptly.
 * - A peer that has a report gets every later one, until the store has caught up.
 * - Reports are not forwarded, so a node can speak only for itself.
 */
import { isDeepStrictEqual } from 'node:util'
import { backoffMs } from '../../base/backoff.ts'
import type { Timer } from '../../base/clock.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Mesh, PeerState } from '../../mesh/interfaces.ts'
import { peerSupports } from '../../mesh/links/peer-features.ts'
import { LiveView, affectedNode } from '../../network/live/live-view.ts'
import { TASK_STATES_METHOD, buildReport } from '../../network/live/task-report.ts'
import type { TaskReport, TaskStatesMessage } from '../../network/live/task-report.ts'
import type { OwnTasks } from '../../network/own-tasks.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import type { Commit, StoreView } from '../../store/view.ts'
import { hasTakenOver, pairDefinedBy } from '../../store/specs/standby.ts'
import { isTerminal } from '../../store/tables/tasks.ts'

/** How long changes are collected before they are compared with the store. */
const COALESCE_MS = 50
/** How long a leader has to commit a change before it is sent to each kind of peer. */
const COMMIT_WAIT_MS = { linked: 400, unlinked: 1_200, metered: 10_000 }
/** Round trips to the leader that are added to that time before a link is opened. */
const COMMIT_ROUND_TRIPS = 4
/** Peers are asked for reports after this long without a leader, which outlasts most elections. */
const ASK_AFTER_MS = 1_000
/** Links are opened immediately only within a partition or site of at most this many peers. */
export const NEARBY_PEERS_MAX = 32
/** Links to the other peers are opened one by one, so that a large swarm is not overloaded. */
const DISTANT = { waitMs: 10_000, intervalMs: 2_000 }
const RETRY = { minMs: 100, maxMs: 30_000 }

interface SharingComponents extends ClockAndLog {
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'handle' | 'request' | 'peer' | 'peers' | 'onPeer'>
  readonly raft: {
    readonly leader: string | undefined
    onLeadership(listener: () => void): () => void
  }
  readonly ownTasks: OwnTasks
}

/** The exchange with one peer. */
interface Contact {
  /** The last report sent. Undefined if the peer is up to date; `stale` if it needs one now. */
  sent: TaskReport | 'stale' | undefined
  /** Whether to request the peer's report. `leaderless` does so only if there is no leader. */
  ask: 'now' | 'leaderless' | 'no'
  failures: number
  /** The earliest time for the next message, or infinity while one is in flight. */
  readyMs: number
  /** The peer's `sinceMs` at its last change. */
  reachableSinceMs?: number
}

export class TaskSharing implements Disposable {
  readonly view: LiveView
  readonly #components: SharingComponents
  readonly #nodeId: string
  readonly #contacts = new Map<string, Contact>()
  readonly #subscriptions = new DisposableStack()
  #status: 'new' | 'started' | 'stopped' = 'new'
  /** Replaced only when its tasks or `isStored` change, so it can be compared by identity. */
  #report: TaskReport = { index: 0, isStored: true, tasks: [] }
  /** When the store last matched this node's tasks, or recorded a change to one. */
  #ownProgressMs = 0
  #lastCommitMs = 0
  /** Infinity while there is a leader. */
  #leaderLostMs = Number.POSITIVE_INFINITY
  #nextDistantMs = 0
  #next: { readonly dueMs: number; readonly timer: Timer } | undefined

  constructor(components: SharingComponents, { nodeId }: { readonly nodeId: string }) {
    const { store, mesh } = components
    this.#components = components
    this.#nodeId = nodeId
    const isReachable = (id: string): boolean => mesh.peer(id)?.reachable === true
    this.view = this.#subscriptions.use(new LiveView(store, isReachable))
    mesh.handle(TASK_STATES_METHOD, (message, from) => this.#onMessage(message, from))
    this.#subscriptions.defer(mesh.onPeer((peer) => this.#onPeer(peer)))
  }

  /** Call this once the agent has loaded its tasks, because a missing task counts as ended. */
  start(): void {
    const { store, raft, ownTasks } = this.#components
    this.#status = 'started'
    this.#subscriptions.defer(store.onCommit((commit) => this.#onCommit(commit)))
    this.#subscriptions.defer(ownTasks.onChange(() => this.#schedule()))
    this.#subscriptions.defer(raft.onLeadership(() => this.#onLeadership()))
    this.#onLeadership()
  }

  [Symbol.dispose](): void {
    this.#status = 'stopped'
    this.#next?.timer.cancel()
    this.#subscriptions.dispose()
  }

  #onMessage({ report, askSince }: TaskStatesMessage, from: string): void {
    if (report !== undefined) this.view.setReport(from, report)
    if (askSince === undefined || (this.#report.isStored && askSince >= this.view.index)) return
    const contact = this.#contact(from)
    contact.sent = 'stale'
    endBackoff(contact)
    this.#schedule()
  }

  /** The peer may have restarted, and forgotten both our report and that we have one from it. */
  #onPeer({ nodeId, reachable, sinceMs, link }: PeerState): void {
    this.view.refresh(nodeId)
    if (!reachable) return
    const contact = this.#contact(nodeId)
    // Only a relayed link has been released, and a report would open it again.
    if (link === 'none' && contact.reachableSinceMs === sinceMs) return
    contact.reachableSinceMs = sinceMs
    if (contact.sent !== undefined) contact.sent = 'stale'
    contact.ask = this.view.hasReport(nodeId) ? 'now' : 'leaderless'
    endBackoff(contact)
    this.#schedule()
  }

  #onCommit(commit: Commit): void {
    this.#lastCommitMs = this.#components.clock.monotonicMs()
    const isOwn =
      commit.type === 'restored' ||
      commit.changes.some((change) => affectedNode(change) === this.#nodeId)
    if (!isOwn) return
    this.#ownProgressMs = this.#lastCommitMs
    this.#schedule()
  }

  /** A lost leader may have sent its last commits to only some nodes, so peers are asked again. */
  #onLeadership(): void {
    const { raft, clock } = this.#components
    if (raft.leader === undefined) {
      this.#leaderLostMs = Math.min(this.#leaderLostMs, clock.monotonicMs())
    } else {
      this.#leaderLostMs = Number.POSITIVE_INFINITY
      for (const contact of this.#contacts.values())
        if (contact.ask === 'no') contact.ask = 'leaderless'
    }
    this.#schedule()
  }

  #contact(nodeId: string): Contact {
    const contact = this.#contacts.get(nodeId) ?? {
      sent: undefined,
      ask: 'leaderless',
      failures: 0,
      readyMs: 0,
    }
    this.#contacts.set(nodeId, contact)
    return contact
  }

  #schedule(delayMs: number = COALESCE_MS): void {
    const { clock } = this.#components
    const dueMs = clock.monotonicMs() + delayMs
    if (this.#status !== 'started' || dueMs >= (this.#next?.dueMs ?? Infinity)) return
    this.#next?.timer.cancel()
    this.#next = { dueMs, timer: clock.after(delayMs, () => this.#pass()) }
  }

  #pass(): void {
    const { mesh, clock, store } = this.#components
    const nowMs = clock.monotonicMs()
    this.#next = undefined
    this.#updateReport(nowMs)
    for (const id of this.#contacts.keys())
      if (store.get('nodes', id) === undefined) this.#contacts.delete(id)
    const peers = mesh.peers().filter(acceptsReports)
    const nearby = this.#nearby(peers)
    const readyMs = ({ nodeId }: PeerState): number => this.#contact(nodeId).readyMs
    for (const peer of peers.toSorted((a, b) => readyMs(a) - readyMs(b))) {
      const isDistant = peer.link !== 'up' && !nearby.has(peer)
      const [reportMs, askMs] = [this.#reportDueMs(peer, isDistant), this.#askDueMs(peer)]
      const earliestMs = Math.max(readyMs(peer), isDistant ? this.#nextDistantMs : 0)
      const waitMs = Math.max(earliestMs, Math.min(reportMs, askMs)) - nowMs
      if (waitMs > 0) this.#schedule(waitMs)
      else {
        if (isDistant) this.#nextDistantMs = nowMs + DISTANT.intervalMs
        void this.#send(peer.nodeId, { reports: reportMs <= nowMs, asks: askMs <= nowMs })
      }
    }
  }

  #updateReport(nowMs: number): void {
    const { store, ownTasks } = this.#components
    const own = ownTasks.tasks()
    const report = buildReport(store, this.#nodeId, own)
    const takenOver = own.filter((task) => !isTerminal(task.status.state) && hasTakenOver(task))
    this.view.setTakenOver(takenOver.flatMap((task) => pairDefinedBy(task) ?? []))
    this.view.setReport(this.#nodeId, report)
    if (this.#report.isStored) this.#ownProgressMs = nowMs
    if (!isDeepStrictEqual({ ...this.#report, index: report.index }, report)) this.#report = report
  }

  #nearby(peers: readonly PeerState[]): ReadonlySet<PeerState> {
    if (peers.length <= NEARBY_PEERS_MAX) return new Set(peers)
    const site = peers.filter(({ nodeId }) => this.#siteOf(nodeId) === this.#siteOf(this.#nodeId))
    return new Set(site.length <= NEARBY_PEERS_MAX ? site : [])
  }

  #siteOf(nodeId: string): string {
    return siteOf(this.#components.store.get('nodes', nodeId))
  }

  /** Metered nodes without a site label each have an uplink of their own. */
  #sharesUplink(nodeId: string): boolean {
    return this.#siteOf(nodeId) !== '' && this.#siteOf(nodeId) === this.#siteOf(this.#nodeId)
  }

  /** Returns infinity if the peer does not need a report. */
  #reportDueMs({ nodeId, link, meteredMs = 0 }: PeerState, isDistant: boolean): number {
    const { mesh, raft } = this.#components
    const { sent } = this.#contact(nodeId)
    if (sent !== undefined) return sent === this.#report ? Infinity : 0
    if (this.#report.isStored) return Infinity
    // Any commit shows that the leader is only slow, which does not justify a costly message.
    const stalledMs = Math.max(this.#ownProgressMs, this.#lastCommitMs)
    if (isDistant) return stalledMs + DISTANT.waitMs
    if (raft.leader === undefined) return 0
    if (meteredMs > 0 && !this.#sharesUplink(nodeId)) return stalledMs + COMMIT_WAIT_MS.metered
    if (link === 'up') return this.#ownProgressMs + COMMIT_WAIT_MS.linked
    const { rttMs = 0 } = mesh.peer(raft.leader) ?? {}
    return stalledMs + COMMIT_WAIT_MS.unlinked + COMMIT_ROUND_TRIPS * rttMs
  }

  #askDueMs({ nodeId, link }: PeerState): number {
    const { ask } = this.#contact(nodeId)
    if (ask === 'now') return 0
    return ask === 'leaderless' && link === 'up' ? this.#leaderLostMs + ASK_AFTER_MS : Infinity
  }

  /** Failures are retried, including UNIMPLEMENTED from a daemon that is still starting. */
  async #send(
    nodeId: string,
    { reports, asks }: { readonly reports: boolean; readonly asks: boolean },
  ): Promise<void> {
    const { mesh, clock, log } = this.#components
    const { index } = this.view
    const contact = this.#contact(nodeId)
    contact.readyMs = Infinity
    if (reports) contact.sent = this.#report.isStored ? undefined : this.#report
    if (asks) contact.ask = 'no'
    try {
      await mesh.request(nodeId, TASK_STATES_METHOD, {
        ...(reports && { report: { ...this.#report, index } }),
        ...(asks && { askSince: this.view.needsReport(nodeId) ? 0 : index }),
      })
      contact.failures = 0
      contact.readyMs = clock.monotonicMs()
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer: nodeId, err: error }, 'cannot exchange task states; will retry')
      if (reports) contact.sent = 'stale'
      if (asks) contact.ask = 'now'
      contact.readyMs = clock.monotonicMs() + backoffMs(contact.failures, RETRY)
      contact.failures += 1
    }
    this.#schedule()
  }
}

function endBackoff(contact: Contact): void {
  contact.failures = 0
  if (Number.isFinite(contact.readyMs)) contact.readyMs = 0
}

/** A peer's format is unknown until the first link to it. */
function acceptsReports({ reachable, format }: PeerState): boolean {
  return reachable && (format === undefined || peerSupports(format, 'taskStates'))
}
