/**
 * Runs the copies that moves and schedules ask for. It runs on the leader. Its jobs are derived
 * from the store and can be repeated, so a new leader needs nothing from the old one. A job is
 * aborted as soon as the store no longer asks for it, and jobs that touch the same volume on the
 * same node never overlap.
 */
import { isDeepStrictEqual } from 'node:util'
import { backoffMs } from '../../base/backoff.ts'
import { isClockBehind } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { LoopBody, LoopContext } from '../../store/loops/loop.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change } from '../../store/view.ts'
import { overlaps } from '../model/shared-volumes.ts'
import { isReleased } from '../model/task-state.ts'
import { Destinations } from '../scheduler/destinations.ts'
import { changedRecords, type Route } from '../volumes/copy-records.ts'
import type { TransferComponents } from './interfaces.ts'
import { findJobs, type Job } from './job-finder.ts'
import { JobRunner } from './job-runner.ts'

/**
 * For each kind of job, most urgent first: how many run concurrently, and the delays after
 * failures. The kinds do not share a limit, because services are down during the first two.
 */
const LIMITS = {
  checking: { runningMax: 16, minMs: 250, maxMs: 10_000 },
  'final-copy': { runningMax: 8, minMs: 250, maxMs: 30_000 },
  'first-copy': { runningMax: 2, minMs: 1_000, maxMs: 60_000 },
  scheduled: { runningMax: 2, minMs: 1_000, maxMs: 600_000 },
  verifying: { runningMax: 4, minMs: 10_000, maxMs: 600_000 },
}

export const VERIFY_INTERVAL_MS = 300_000

/** A job that has succeeded can still be needed, for example until the planner has reacted. */
const REPEAT_MS = 250

/** Timers do not follow the wall clock, so it is read at least this often to notice a jump. */
const CLOCK_CHECK_MS = 30_000

/** A job that is needed. All times are monotonic. */
interface Entry {
  job: Job
  failures: number
  /** Whether the last attempt found no destination. */
  isBlocked: boolean
  startAtMs: number
  /** When to report a scheduled copy that has neither finished nor failed. */
  overdueAtMs: number
  readonly abort: AbortController
}

export class VolumeLoop implements LoopBody {
  readonly #components: TransferComponents & LoopContext
  readonly #firstIndex: number
  /** By key. */
  readonly #entries = new Map<string, Entry>()
  /** The jobs that have not returned yet, including those that have been aborted. */
  readonly #running = new Map<Entry, Job>()
  readonly #promises = new Set<Promise<void>>()
  /** Node ID → monotonic time at which to derive the jobs of its slots again. */
  readonly #reviewAtMs = new Map<string, number>()

  constructor(components: TransferComponents & LoopContext) {
    this.#components = components
    this.#firstIndex = components.store.index
  }

  async stop(): Promise<void> {
    for (const entry of this.#entries.values()) this.#drop(entry)
    await Promise.all(this.#promises)
  }

  onChange(change: Change): void {
    const { table, id, before, after } = change
    for (const { current } of changedRecords(this.#components.store, change))
      this.#mark(current.nodeId)
    this.#onReport(change)
    if (table === 'tasks') this.#onTask(before, after)
    else if (table === 'nodes') this.#onNode(id, before, after)
  }

  #onTask(before: Task | undefined, after: Task | undefined): void {
    const task = after ?? before
    if (task?.spec.ContainerSpec.Mounts === undefined) return
    this.#mark(task.standby?.partnerNodeId ?? task.nodeId)
    // A node that has returned can receive copies once its old task has ended.
    if (isReleased(before, after)) this.#retry(({ isBlocked }) => isBlocked)
  }

  /** A copy that has changed is verified at once, and a copy that has failed may now succeed. */
  #onReport({ table, before, after }: Change): void {
    if (table !== 'volumes' || before === undefined) return
    if (before.isLagging === true) this.#markHolders(before.name)
    if (before.state === after?.state) return
    this.#retry(({ job, failures }) => {
      if (!job.volumes.includes(before.name)) return false
      return failures > 0 || (job.phase === 'verifying' && job.toNodeId === before.nodeId)
    })
    this.#components.requestPass()
  }

  /** A move waits for the reports of a former pair's nodes, unless they are down. */
  #markHolders(name: string): void {
    for (const { current } of this.#components.store.find('slotVolumes', 'name', name))
      this.#mark(current.nodeId)
  }

  #retry(isAffected: (entry: Entry) => boolean): void {
    for (const entry of this.#entries.values()) if (isAffected(entry)) entry.startAtMs = 0
  }

  #onNode(id: string, before: Node | undefined, after: Node | undefined): void {
    this.#mark(id)
    for (const { current } of this.#components.store.find('slotVolumes', 'copyNodeId', id))
      this.#mark(current.nodeId)
    const isSameState = before?.status.state === after?.status.state
    if (isSameState && isDeepStrictEqual(before?.spec, after?.spec)) return
    for (const { name, isLagging } of this.#components.store.find('volumes', 'nodeId', id))
      if (isLagging === true) this.#markHolders(name)
    // A pair may now have a third node for its scheduled copies.
    for (const nodeId of this.#components.emptyPlan()?.indexes.standbysByPartner.groups() ?? [])
      this.#mark(nodeId)
    // The node may be what the failed jobs were missing.
    this.#retry(({ failures }) => failures > 0)
  }

  markAll(): void {
    for (const { current } of this.#components.store.list('slotVolumes')) this.#mark(current.nodeId)
  }

  #mark(nodeId: string): void {
    this.#reviewAtMs.set(nodeId, 0)
    this.#components.requestPass()
  }

  pass(): number {
    const { clock } = this.#components
    const nowMs = clock.monotonicMs()
    for (const [nodeId, atMs] of this.#reviewAtMs) if (atMs <= nowMs) this.#review(nodeId, nowMs)
    const entries = [...this.#entries.values()].toSorted((a, b) => a.startAtMs - b.startAtMs)
    for (const [phase, { runningMax }] of Object.entries(LIMITS)) {
      for (const entry of entries.filter(({ job }) => job.phase === phase)) {
        if (entry.overdueAtMs <= nowMs) this.#reportOverdue(entry)
        const running = [...this.#running.values()].filter((job) => job.phase === phase)
        if (entry.startAtMs <= nowMs && running.length < runningMax) this.#maybeStart(entry)
      }
    }
    const times = entries.flatMap(({ startAtMs, overdueAtMs }) => [startAtMs, overdueAtMs])
    const wakeMs = [...times, ...this.#reviewAtMs.values()]
      .filter((atMs) => atMs > nowMs)
      .reduce((a, b) => Math.min(a, b), Infinity)
    return wakeMs - nowMs
  }

  #review(nodeId: string, nowMs: number): void {
    const { store, clock } = this.#components
    const wallMs = clock.wallMs()
    // A copy's time can decide a failover, so it comes from the wall clock and not from the floor.
    const datedFromIndex = isClockBehind(clock) ? this.#firstIndex : 0
    const { jobs, nextMs } = findJobs(store, nodeId, { wallMs, datedFromIndex })
    if (nextMs === Infinity) this.#reviewAtMs.delete(nodeId)
    else this.#reviewAtMs.set(nodeId, nowMs + Math.min(CLOCK_CHECK_MS, nextMs - wallMs))
    for (const entry of this.#entries.values()) {
      const { fromNodeId, key } = entry.job
      if (fromNodeId === nodeId && !jobs.some((job) => job.key === key)) this.#drop(entry)
    }
    for (const job of jobs) {
      const overdueAtMs = job.phase === 'scheduled' ? nowMs + job.overdueAfterMs : Infinity
      const fresh = { failures: 0, isBlocked: false, startAtMs: nowMs, overdueAtMs }
      const entry = this.#entries.get(job.key) ?? { ...fresh, job, abort: new AbortController() }
      entry.job = job
      this.#entries.set(job.key, entry)
    }
  }

  #drop(entry: Entry): void {
    this.#entries.delete(entry.job.key)
    entry.abort.abort(new SwarmError('ABORTED', 'the copy is no longer needed'))
  }

  #maybeStart(entry: Entry): void {
    const plan = this.#components.emptyPlan()
    // The planner of this term may not have started yet.
    if (plan === undefined) return this.#components.requestPass(REPEAT_MS)
    if (this.#running.has(entry) || this.#hasConflict(entry.job)) return
    let { job } = entry
    let obstacle: string | undefined
    if (job.phase === 'scheduled') {
      const destinations = new Destinations(plan, job.records, 'copy')
      const usages = plan.allocations.usages()
      job = { ...job, toNodeId: destinations.forCopy(usages) ?? '' }
      if (job.toNodeId === '') obstacle = destinations.obstacle(usages)
      if (this.#hasConflict(job)) return
    }
    // Waiting for a destination does not lengthen the delays between real attempts.
    if (entry.isBlocked && obstacle === undefined) entry.failures = 0
    entry.isBlocked = obstacle !== undefined
    this.#running.set(entry, job)
    this.#track(entry, async () => {
      try {
        await this.#attempt(entry, job, obstacle)
      } finally {
        this.#running.delete(entry)
        this.#mark(job.fromNodeId)
      }
    })
  }

  #hasConflict(job: Route): boolean {
    return this.#running.values().some((other) => {
      return overlaps(job.volumes, other.volumes) && overlaps(nodesOf(job), nodesOf(other))
    })
  }

  async #attempt(entry: Entry, job: Job, obstacle: string | undefined): Promise<void> {
    const { clock, log } = this.#components
    const { phase, fromNodeId, toNodeId, volumes } = job
    const runner = new JobRunner(this.#components, job, entry.abort.signal)
    try {
      if (obstacle !== undefined) throw new SwarmError('FAILED_PRECONDITION', obstacle)
      await runner.run()
      entry.failures = 0
      entry.startAtMs =
        clock.monotonicMs() + (phase === 'verifying' ? VERIFY_INTERVAL_MS : REPEAT_MS)
      // The next copy may be due already, in which case the entry stays.
      if (job.phase === 'scheduled') entry.overdueAtMs = entry.startAtMs + job.overdueAfterMs
    } catch (error) {
      if (entry.abort.signal.aborted) return
      entry.startAtMs = clock.monotonicMs() + backoffMs(entry.failures, LIMITS[phase])
      entry.failures += 1
      const fields = { phase, fromNodeId, toNodeId, volumes, failures: entry.failures }
      log.warn({ ...fields, err: error }, 'could not copy volumes; retrying')
      await runner.report(error, entry.failures)
    }
  }

  #reportOverdue(entry: Entry): void {
    entry.overdueAtMs = Infinity
    if (entry.failures > 0) return
    const cause = this.#running.has(entry) ? 'it is still running' : 'other copies are ahead of it'
    const runner = new JobRunner(this.#components, entry.job, entry.abort.signal)
    this.#track(entry, () => runner.report(new Error(`the copy is overdue, because ${cause}`)))
  }

  #track({ abort }: Entry, work: () => Promise<void>): void {
    const promise: Promise<void> = work()
      .catch((error: unknown) => {
        if (abort.signal.aborted) return
        this.#components.log.warn({ err: error }, 'could not record a failed copy')
      })
      .finally(() => this.#promises.delete(promise))
    this.#promises.add(promise)
  }
}

function nodesOf({ fromNodeId, toNodeId }: Route): string[] {
  return toNodeId === '' ? [fromNodeId] : [fromNodeId, toNodeId]
}
