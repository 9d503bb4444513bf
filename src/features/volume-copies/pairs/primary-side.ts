/**
 * The primary's side of a pair's copies, for one turn. It plays the manager's part.
 *
 * It offers its task's version, checks its volumes against the standby's snapshots, runs a session
 * if they differ, and confirms the new snapshots. A final copy leaves its own volumes unchanged, so
 * it can resume if the takeover is withdrawn.
 */
import type { PairCopy } from '../../../agent/standby/interfaces.ts'
import { defined } from '../../../base/assert.ts'
import { backoffMs } from '../../../base/backoff.ts'
import { SwarmError, errorText, isSwarmError, preconditionError } from '../../../base/errors.ts'
import { hostnameOf } from '../../../control/volumes/move-text.ts'
import { formatVolumes } from '../../../control/model/task-volumes.ts'
import type { RequestOptions } from '../../../mesh/interfaces.ts'
import type { DataPolicy } from '../../../store/specs/data-policy.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import type { CopyProgress } from '../interfaces.ts'
import { MeshCopier } from '../mesh-copier.ts'
import { decodeMessage, type Message, type PairRequest } from '../messages.ts'
import { ERROR_LENGTH_MAX, PAIR_METHOD, VOLUMES_MAX } from '../methods.ts'
import type { PairVolume, RefreshStatus } from '../methods.ts'
import { CopyPace } from './copy-pace.ts'
import type { PairComponents, PairData } from './pair-data.ts'
import { PairSource } from './pair-source.ts'
import { snapshotIdOf } from './snapshot-id.ts'

const RETRY_MIN_MS = 500
const RETRY_MAX_MS = 60_000
/** A copy that runs out of space may have written a lot, which wears flash storage. */
const FULL_RETRY_MAX_MS = 300_000
/** A standby without a current copy does more harm than a pause. */
const STRETCHED_RETRY_MAX_MS = 8 * 60_000
/** Allows the standby to list large volumes. */
const REQUEST_TIMEOUT_MS = 60_000
/** The two nodes learn of a change at different times, so a few failures are normal. */
const QUIET_FAILURES = 3
/** Release 0.4.0 reports a copy as overdue after eleven minutes. */
const OLD_STANDBY_INTERVAL_MAX_MS = 8 * 60_000
const TRANSIENT_CODES = ['UNAVAILABLE', 'UNIMPLEMENTED', 'ABORTED', 'NOT_SWARM_MEMBER'] as const

type Body = PairRequest['body']
type Copied = Omit<Extract<Body, { type: 'confirm' }>, 'type'>

export class PrimarySide {
  readonly #components: PairComponents
  readonly #data: PairData
  readonly #source: PairSource
  readonly #turn: number
  readonly #pace = new CopyPace()
  /** When the last pass that paused the task began, on the monotonic clock. */
  #pausingPassMs = -Infinity
  #hasWarned = false
  #attempt = new AbortController()
  /** The last task to open the volumes, once it has been healthy. */
  #writer: Task | undefined
  /** The partner's request to take over, once the task has stopped for it. */
  #request: string | undefined
  #granted: string | undefined
  #standby: Message<'standbyState'> | undefined
  #snapshotId: string | undefined
  #newlyKept: readonly string[] = []
  #error: string | undefined
  #failures = 0
  #fullDiskFailures = 0
  /** Set while the task is stuck. The standby waits for this copy before it takes over. */
  #finalCopy: { isPending: boolean } | undefined
  /** Summarises the inputs that call for another pass. */
  #situation = ''
  /** When the last pass began, and the last one that made a copy. Both times are monotonic. */
  #passMs = -Infinity
  #copiedMs = -Infinity
  /** Set during a pass. */
  #progress: CopyProgress | undefined

  constructor(components: PairComponents, data: PairData) {
    this.#components = components
    this.#data = data
    this.#source = new PairSource(components, data)
    this.#turn = data.local.turn
  }

  get copy(): PairCopy {
    const data = this.#data
    const fixed = data.fixedState()
    const granted = fixed?.state === 'unneeded' ? this.#request : this.#granted
    if (fixed !== undefined) return { ...fixed, granted }
    const wasCopied = data.record?.turn === this.#turn && data.record.takenMs !== undefined
    const uncopied = this.#turn === 0 ? 'missing' : 'stale'
    const confirmed = this.#standby?.state ?? (wasCopied ? 'current' : uncopied)
    const { state, error } = data.withAgeLimit({ state: confirmed })
    const { takenMs, takenMonotonicMs } = state === 'missing' ? {} : data
    const [keptAs, isCopying] = [this.#standby?.keptAs, this.#finalCopy?.isPending]
    const progress = {
      snapshotId: this.#snapshotId,
      newlyKept: this.#newlyKept,
      granted,
      isCopying,
    }
    const limits = this.#limits()
    const pace = {
      intervalMs: this.#pace.intervalMs(limits),
      isStretched: this.#stretchedMs() !== undefined,
      pausedShare: this.#pace.excessiveShare(limits),
    }
    const times = { takenMs, takenMonotonicMs, pace }
    return { state, ...times, error: this.#error ?? error, keptAs, ...progress }
  }

  /** Describes the first copy that begins after `sinceMs`. @throws FAILED_PRECONDITION */
  refresh(sinceMs: number, requestPass: () => void): RefreshStatus {
    const { partner, partnerNodeId } = this.#data.local
    const fixed = this.#data.fixedState()
    if (this.#copiedMs >= sinceMs || fixed?.state === 'unneeded') return { sinceMs, isCopied: true }
    if (partner === undefined) {
      const hostname = hostnameOf(this.#components.store, partnerNodeId)
      throw preconditionError(`node ${hostname} does not answer`)
    }
    if (fixed !== undefined || this.#writer === undefined)
      throw preconditionError(fixed?.error ?? "the primary's task has not become healthy")
    if (this.#passMs < sinceMs) requestPass()
    else if (this.#error !== undefined && this.#progress === undefined)
      throw preconditionError(this.#error)
    return { sinceMs, isCopied: false, progress: this.#progress }
  }

  /** Returns whether a pass is needed. */
  onChange(): boolean {
    const { verdict, isStopped, partner, activity, task, isStuck } = this.#data.local
    if (activity === 'running') this.#writer = task
    const request = verdict === 'yield' && isStopped ? partner?.request : undefined
    if (request !== this.#request) this.interrupt()
    this.#request = request
    const hasBecomeStuck = this.#followStuck(isStuck === true && verdict === 'run')
    const before = this.#situation
    const { standbyIntervalMs, standbyIntervalMaxMs } = this.#data.policy
    const intervals = [standbyIntervalMs, standbyIntervalMaxMs]
    const finalCopy = request && [request, task?.id]
    this.#situation = [verdict, finalCopy, partner?.turn, this.#writer?.id, intervals].join()
    return hasBecomeStuck || before !== this.#situation
  }

  /** A task that never becomes healthy may damage the data, so its writes are not copied. */
  onStarting(): void {
    this.#writer = undefined
    // Starts that keep failing must not keep the final copy from finishing.
    if (this.#finalCopy === undefined) this.interrupt()
  }

  /** Aborts the copy in progress, and withdraws the grant. */
  interrupt(): void {
    this.#attempt.abort()
    this.#granted = undefined
  }

  /** Makes one copy if it can. Returns the time until the next one. */
  async pass(): Promise<number> {
    const { clock } = this.#components
    if (this.#data.fixedState()?.state === 'unneeded') return Infinity
    const [startMs, intervalMs] = [clock.monotonicMs(), this.#data.policy.standbyIntervalMs]
    const { signal } = (this.#attempt = new AbortController())
    const finalCopy = this.#finalCopy
    this.#passMs = startMs
    this.#progress = { phase: 'snapshot', doneBytes: 0, totalBytes: 0 }
    try {
      if (this.#data.fixedState() === undefined) await this.#maybeCopy(signal)
      // However slow the copies are, the task gets some time without one.
      return Math.max(intervalMs / 2, this.#untilNextMs(startMs))
    } catch (error) {
      if (signal.aborted) return RETRY_MIN_MS
      const retryMs = this.#countFailure(error, intervalMs)
      if (isTransient(error) && this.#failures <= QUIET_FAILURES) return retryMs
      if (finalCopy !== undefined) finalCopy.isPending = false
      await this.#report(error, signal)
      // A copy that keeps failing after its pause must not keep pausing the task.
      const isRoutine = this.#request === undefined && finalCopy === undefined
      const isStretched = this.#stretchedMs() !== undefined && this.#pausingPassMs === startMs
      return isRoutine && isStretched ? Math.max(retryMs, this.#untilRetryMs(startMs)) : retryMs
    } finally {
      this.#progress = undefined
    }
  }

  #limits(): DataPolicy {
    const { policy } = this.#data
    if (this.#standby?.allowsStretching === true) return policy
    const maxMs = Math.min(policy.standbyIntervalMaxMs, OLD_STANDBY_INTERVAL_MAX_MS)
    return { ...policy, standbyIntervalMaxMs: maxMs }
  }

  #untilNextMs(startMs: number): number {
    return startMs + this.#pace.intervalMs(this.#limits()) - this.#components.clock.monotonicMs()
  }

  /** The last good copy keeps ageing, and a standby cannot take over once it is too old. */
  #untilRetryMs(startMs: number): number {
    const { policy, takenMonotonicMs } = this.#data
    const ageMs = this.#components.clock.monotonicMs() - takenMonotonicMs
    const limitMs = ageMs < policy.maxCopyAgeMs ? (policy.maxCopyAgeMs - ageMs) / 2 : Infinity
    return Math.min(this.#untilNextMs(startMs), limitMs, STRETCHED_RETRY_MAX_MS)
  }

  #stretchedMs(): number | undefined {
    const intervalMs = this.#pace.intervalMs(this.#limits())
    return intervalMs > this.#data.policy.standbyIntervalMs ? Math.ceil(intervalMs) : undefined
  }

  /** Returns whether the task has just become stuck. */
  #followStuck(isStuck: boolean): boolean {
    if (isStuck === (this.#finalCopy !== undefined)) return false
    this.#finalCopy = isStuck ? { isPending: true } : undefined
    if (isStuck) this.#failures = 0
    else if (this.#writer === undefined) this.interrupt()
    return isStuck
  }

  /** Returns the time until the next attempt. */
  #countFailure(error: unknown, intervalMs: number): number {
    const maxMs = Math.min(intervalMs, RETRY_MAX_MS)
    if (isSwarmError(error, 'STORAGE_FULL'))
      return backoffMs(this.#fullDiskFailures++, { minMs: maxMs, maxMs: FULL_RETRY_MAX_MS })
    return backoffMs(this.#failures++, { minMs: RETRY_MIN_MS, maxMs })
  }

  async #maybeCopy(signal: AbortSignal): Promise<void> {
    if (this.#writer !== undefined) await this.#source.onRun(this.#writer)
    const { verdict, partner, task } = this.#data.local
    const [request, finalCopy] = [this.#request, this.#finalCopy]
    const isFinal = request !== undefined || finalCopy !== undefined
    const writer = this.#writer ?? (isFinal ? task : undefined)
    if (partner?.turn !== this.#turn || writer === undefined) return
    if (request === undefined ? verdict !== 'run' : request === this.#granted) return
    await this.#update(writer, signal)
    signal.throwIfAborted()
    this.#copiedMs = this.#passMs
    this.#granted = request
    if (finalCopy !== undefined) finalCopy.isPending = false
    this.#error = undefined
    this.#failures = 0
    this.#fullDiskFailures = 0
  }

  async #update({ spec, specVersion }: Task, signal: AbortSignal): Promise<void> {
    const data = this.#data
    const offer = { type: 'offer', image: spec.ContainerSpec.Image, specVersion } as const
    const standby = await this.#exchange(offer, signal)
    await this.#source.assertIntact()
    // During an update, the two tasks may mount different volumes.
    const names = data.names.filter((name) => standby.wanted.includes(name))
    const others = data.names.filter((name) => !names.includes(name))
    if (names.length === 0 || (others.length > 0 && this.#request !== undefined))
      throw preconditionError(`the standby's task does not mount ${formatVolumes(others)} yet`)
    const held = standby.held.filter(({ name }) => names.includes(name))
    for (const volume of held) await this.#source.assertNewer(volume)
    const mayBeEqual =
      this.#request === undefined &&
      held.length === names.length &&
      names.every((name) => standby.unchanged.includes(name))
    const copied =
      (mayBeEqual ? await this.#ifUnchanged(held, signal) : undefined) ??
      (await this.#transfer(names, signal))
    const timing = { ageMs: copied.ageMs, stretchedMs: this.#stretchedMs() }
    await this.#exchange({ type: 'confirm', ...copied, ...timing }, signal)
    signal.throwIfAborted()
    const volumes = data.names.flatMap((name) => {
      return copied.volumes.find((volume) => volume.name === name) ?? data.recorded(name) ?? []
    })
    await data.onCopied(this.#turn, volumes, timing)
  }

  async #ifUnchanged(held: PairVolume[], signal: AbortSignal): Promise<Copied | undefined> {
    const { clock } = this.#components
    const startMs = clock.monotonicMs()
    this.#beforeSnapshot()
    for (const volume of held) if (!(await this.#source.equals(volume, signal))) return undefined
    this.#snapshotId = snapshotIdOf(held.map(({ version }) => version))
    // A pass on request must not cut short the interval that follows a pause.
    if (this.#untilNextMs(this.#pausingPassMs) <= 0) this.#pace.add(0)
    return { volumes: held, ageMs: Math.ceil(clock.monotonicMs() - startMs) }
  }

  async #transfer(names: readonly string[], signal: AbortSignal): Promise<Copied> {
    const { nodeId, store, loadCopies, log } = this.#components
    const { partnerNodeId, pair } = this.#data.local
    const copier = new MeshCopier({
      ...this.#components,
      logIndex: () => 0,
      hasIdentities: () => true,
      hostnameOf: (id) => hostnameOf(store, id),
      send: async (to, request, options) =>
        to === nodeId
          ? await (await loadCopies()).onRequest(request, nodeId)
          : await this.#send({ type: 'session', request }, options),
    })
    // A job may still be using the volumes after the task has stopped for a takeover.
    const active = await this.#components.volumes.activeVolumes()
    const isUnused = this.#request !== undefined && !names.some((name) => active.has(name))
    const containers = isUnused ? 'stopped' : 'pause'
    const { versions, manifests, ageMs, keptAs } = await copier.copy(
      { volumes: names, fromNodeId: nodeId, toNodeId: partnerNodeId, existing: 'keep', containers },
      {
        signal,
        onProgress: (progress) => void (this.#progress = progress),
        // The source may read its clones for a long time, and requests in that time are not copied.
        beforeSnapshot: () => this.#beforeSnapshot(),
        afterSnapshot: (result) => this.#afterSnapshot(result),
      },
    )
    if (keptAs.length > 0) log.warn({ pair: pair.id, keptAs }, 'the standby has kept diverged data')
    this.#newlyKept = [...this.#newlyKept, ...keptAs].slice(-VOLUMES_MAX)
    const volumes = names.map((name, index) => ({
      name,
      version: defined(versions?.[name], 'the version of a snapshot'),
      manifest: manifests[index],
      hasFiles: this.#data.hasFiles(name),
    }))
    return { volumes, ageMs }
  }

  #beforeSnapshot(): void {
    this.#data.snapshotCount += 1
    this.#snapshotId = undefined
  }

  async #afterSnapshot({ pausedMs, snapshots = [] }: Message<'scanResult'>): Promise<void> {
    this.#snapshotId = snapshotIdOf(snapshots.map((snapshot) => snapshot?.version))
    this.#pace.add(pausedMs)
    this.#pausingPassMs = this.#passMs
    const pausedShare = this.#pace.excessiveShare(this.#limits())
    if (pausedShare !== undefined && !this.#hasWarned) {
      const fields = { pair: this.#data.local.pair.id, pausedMs, pausedShare }
      this.#components.log.warn(fields, 'copies to a standby are pausing the task too often')
      this.#hasWarned = true
    }
    await this.#source.assertIntact()
  }

  async #exchange(body: Body, signal: AbortSignal): Promise<Message<'standbyState'>> {
    try {
      const response = await this.#send(body, { signal, timeoutMs: REQUEST_TIMEOUT_MS })
      return (this.#standby = decodeMessage('standbyState', response))
    } catch (cause) {
      if (!isSwarmError(cause)) throw cause
      const hostname = hostnameOf(this.#components.store, this.#data.local.partnerNodeId)
      throw new SwarmError(cause.code, `node ${hostname}: ${cause.message}`, { cause })
    }
  }

  #send(body: Body, options: RequestOptions): Promise<unknown> {
    const { partnerNodeId, pair } = this.#data.local
    const request = { pairId: pair.id, turn: this.#turn, body }
    return this.#components.mesh.request(partnerNodeId, PAIR_METHOD, request, options)
  }

  /** Shows a failure on both nodes. */
  async #report(failure: unknown, signal: AbortSignal): Promise<void> {
    const { log } = this.#components
    const { pair, partner } = this.#data.local
    if (this.#error === undefined)
      log.warn({ pair: pair.id, err: failure }, 'cannot update a standby')
    const error = (this.#error = errorText(failure).slice(0, ERROR_LENGTH_MAX))
    if (partner === undefined) return
    const refused = isTransient(failure) ? undefined : this.#request
    const body = { type: 'failure', error, ...(refused !== undefined && { refused }) } as const
    await this.#send(body, { signal }).catch((cause: unknown) => {
      log.debug({ pair: pair.id, err: cause }, 'could not report a failed copy to the standby')
    })
  }
}

function isTransient(error: unknown): boolean {
  return TRANSIENT_CODES.some((code) => isSwarmError(error, code))
}
