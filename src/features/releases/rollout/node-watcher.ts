/**
 * Sends the leader's requests to the nodes, and remembers the answers. Each node has at most one
 * request in flight, and the rollout never waits for one, so a slow node delays only itself. A node
 * that keeps failing is given up on, so that it cannot hold the rollout forever. If only its fetch
 * failed, it is still asked from time to time, because a full disk may have space again later.
 */
import { SwarmError, errorText, isSwarmError, type ErrorCode } from '../../../base/errors.ts'
import { printableLine } from '../../../base/printable.ts'
import { truncate } from '../../../base/wording.ts'
import { isUnconfirmed } from '../../../store/tables/release-rollout.ts'
import type { NodeStatus } from '../methods.ts'
import { currentFetch, isActive, isOnTrial } from './node-phase.ts'
import type { NodeProgress, NodeReport, Rollout } from './node-phase.ts'
import type { RolloutComponents } from './interfaces.ts'
import { NO_REPORT } from './swarm-view.ts'

/** A fetch is polled less often the longer it takes, because its link is then slow. */
const POLL_MIN_MS = 500
const POLL_MAX_MS = 30_000

/** How long a linked node may fail to answer. */
const SILENCE_MAX_MS = 3 * 60_000

/** How often a node is asked to fetch the release, and how many attempts a worker gets. */
export const ATTEMPTS_MAX = 3

const PROBLEM_LENGTH_MAX = 500

/** After these errors, the node may or may not have acted on the request. */
const TRANSIENT_CODES: readonly ErrorCode[] = [
  'UNAVAILABLE',
  'TIMED_OUT',
  'ABORTED',
  'SHUTTING_DOWN',
  // A daemon that is stopping answers this until its links close.
  'NOT_SWARM_MEMBER',
]

/** Times are monotonic. */
interface Entry {
  status?: NodeStatus | undefined
  problem?: string | undefined
  /** Incremented when the status is forgotten, so that an answer in transit is dropped too. */
  generation: number
  isAsking: boolean
  nextAskMs: number
  silentSinceMs?: number | undefined
  /** The node's current activity, and when it began. */
  activity: string
  busySinceMs: number
  /** The furthest that the fetch has come, and when. */
  fraction: number
  progressMs: number
  prepares: number
  /** When to ask again, if the node was given up on because its fetch failed. */
  refetchAtMs?: number | undefined
  attempts: number
}

export class NodeWatcher {
  readonly #components: Pick<RolloutComponents, 'releases' | 'clock'>
  readonly #onAnswer: () => void
  readonly #entries = new Map<string, Entry>()
  readonly #requests = new Set<Promise<void>>()
  readonly #stop = new AbortController()

  constructor(components: Pick<RolloutComponents, 'releases' | 'clock'>, onAnswer: () => void) {
    this.#components = components
    this.#onAnswer = onAnswer
  }

  reportOf(nodeId: string): NodeReport {
    const entry = this.#entries.get(nodeId)
    if (entry === undefined) return NO_REPORT
    const nowMs = this.#components.clock.monotonicMs()
    const { status, problem, busySinceMs, progressMs } = entry
    return { status, problem, busyMs: nowMs - busySinceMs, stalledMs: nowMs - progressMs }
  }

  /** Sends the request that the node needs, if one is due. Returns whether it needs any. */
  follow(rollout: Rollout, node: NodeProgress): boolean {
    const { id, status, phase } = node
    const { releases } = this.#components
    if (!node.isLinked) return false
    if (phase === 'pending' && status !== undefined) {
      if (isActive(rollout)) this.#prepare(rollout, node)
      return isActive(rollout)
    }
    if (phase === 'blocked' && isActive(rollout) && this.#refetch(rollout, id)) return true
    const isNeeded = needsStatus(rollout, node)
    if (isNeeded && this.#isDue(id)) this.#ask(id, (signal) => releases.status(id, signal))
    return isNeeded
  }

  /** Tells the node to begin its trial. The request is idempotent. */
  switchOver(rollout: Rollout, nodeId: string, attemptId: string): void {
    if (!this.#isDue(nodeId)) return
    const { releases } = this.#components
    const trial = { attemptId, timeoutMs: rollout.trialTimeoutMs, stableMs: rollout.monitorMs }
    // The attempt must not count as unused while the node is working on the request.
    this.#entry(nodeId).status = undefined
    this.#ask(nodeId, (signal) => releases.switchTo(nodeId, rollout, trial, signal))
  }

  /** Counts an attempt that has ended. A worker that keeps needing another is given up on. */
  countAttempt(nodeId: string): void {
    this.#entry(nodeId).attempts += 1
  }

  /** Forgets what a node has said, because it may have restarted since. */
  forgetStatus(nodeId: string): void {
    const entry = this.#entries.get(nodeId)
    if (entry === undefined) return
    entry.generation += 1
    entry.nextAskMs = -Infinity
    entry.status = undefined
    entry.problem = undefined
    entry.silentSinceMs = undefined
    entry.prepares = 0
    entry.refetchAtMs = undefined
  }

  /** Gives the node a fresh start. */
  forget(nodeId: string): void {
    this.#entries.delete(nodeId)
  }

  forgetAll(): void {
    this.#entries.clear()
  }

  async stop(): Promise<void> {
    this.#stop.abort(new SwarmError('ABORTED', 'this node is no longer the leader'))
    await Promise.all(this.#requests)
  }

  #prepare(rollout: Rollout, { id, detail }: NodeProgress): void {
    if (!this.#isDue(id)) return
    const entry = this.#entry(id)
    if (entry.prepares >= ATTEMPTS_MAX) {
      entry.problem = `it could not fetch the release: ${detail || 'the transfer did not start'}`
      entry.refetchAtMs = this.#components.clock.monotonicMs() + POLL_MAX_MS
      this.#onAnswer()
      return
    }
    entry.prepares += 1
    this.#ask(id, (signal) => this.#components.releases.prepare(id, rollout, signal))
  }

  /** Repeats a failed fetch when it is due. Returns whether the node has one. */
  #refetch(rollout: Rollout, nodeId: string): boolean {
    const { releases, clock } = this.#components
    const entry = this.#entry(nodeId)
    if (entry.refetchAtMs === undefined) return false
    if (entry.refetchAtMs <= clock.monotonicMs() && this.#isDue(nodeId)) {
      entry.refetchAtMs = clock.monotonicMs() + POLL_MAX_MS
      this.#ask(nodeId, (signal) => releases.prepare(nodeId, rollout, signal))
    }
    return true
  }

  #isDue(nodeId: string): boolean {
    const { isAsking, nextAskMs } = this.#entry(nodeId)
    return !isAsking && nextAskMs <= this.#components.clock.monotonicMs()
  }

  #ask(nodeId: string, send: (signal: AbortSignal) => Promise<NodeStatus>): void {
    const entry = this.#entry(nodeId)
    const { generation } = entry
    entry.isAsking = true
    const ifCurrent = (record: () => void): void => {
      entry.isAsking = false
      if (entry.generation === generation) record()
      this.#requests.delete(request)
      this.#onAnswer()
    }
    const request: Promise<void> = send(this.#stop.signal).then(
      (status) => ifCurrent(() => this.#onStatus(entry, status)),
      (error: unknown) => ifCurrent(() => this.#onError(entry, error)),
    )
    this.#requests.add(request)
  }

  #onStatus(entry: Entry, status: NodeStatus): void {
    const nowMs = this.#components.clock.monotonicMs()
    const { fetch } = status
    const activity = isOnTrial(status) ? 'trial' : (fetch?.state ?? '')
    if (activity !== entry.activity) entry.busySinceMs = nowMs
    if (activity !== entry.activity || (fetch?.fraction ?? 0) > entry.fraction) {
      entry.fraction = fetch?.fraction ?? 0
      entry.progressMs = nowMs
    }
    const slowMs = activity === 'fetching' ? (nowMs - entry.busySinceMs) / 10 : 0
    // The first answer may require another request immediately.
    const pauseMs = entry.status === undefined ? 0 : Math.max(POLL_MIN_MS, slowMs)
    entry.nextAskMs = nowMs + Math.min(POLL_MAX_MS, pauseMs)
    entry.activity = activity
    entry.status = status
    entry.silentSinceMs = undefined
    reviseProblem(entry, status)
  }

  #onError(entry: Entry, error: unknown): void {
    const nowMs = this.#components.clock.monotonicMs()
    const isTransient = isSwarmError(error) && TRANSIENT_CODES.includes(error.code)
    const reason = truncate(printableLine(errorText(error)), PROBLEM_LENGTH_MAX)
    entry.status = undefined
    entry.nextAskMs = nowMs + POLL_MIN_MS
    entry.silentSinceMs ??= nowMs
    if (!isTransient) entry.problem = reason
    else if (nowMs - entry.silentSinceMs > SILENCE_MAX_MS)
      entry.problem = `it does not answer: ${reason}`
  }

  #entry(nodeId: string): Entry {
    const nowMs = this.#components.clock.monotonicMs()
    const entry = this.#entries.get(nodeId) ?? {
      generation: 0,
      isAsking: false,
      nextAskMs: -Infinity,
      activity: '',
      busySinceMs: nowMs,
      fraction: 0,
      progressMs: nowMs,
      prepares: 0,
      attempts: 0,
    }
    this.#entries.set(nodeId, entry)
    return entry
  }
}

/** Takes a node back once its failed fetch has succeeded, unless it has used up its attempts. */
function reviseProblem(entry: Entry, { fetch }: NodeStatus): void {
  if (entry.refetchAtMs !== undefined && fetch?.state === 'ready') {
    entry.refetchAtMs = undefined
    entry.problem = undefined
    entry.prepares = 0
  }
  if (entry.attempts >= ATTEMPTS_MAX)
    entry.problem = `${ATTEMPTS_MAX} attempts have not upgraded it`
}

function needsStatus(rollout: Rollout, { id, status, phase, problem }: NodeProgress): boolean {
  if (rollout.turn?.nodeId === id || isUnconfirmed(rollout, id)) return true
  if (problem !== undefined || phase === 'skipped') return false
  if (status === undefined) return phase === 'pending' || phase === 'failed'
  if (isOnTrial(status)) return true
  return isActive(rollout) && currentFetch(rollout, status)?.state === 'fetching'
}
