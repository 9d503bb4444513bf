/** Carries out one job of the volume loop, and records its result or the reason why it failed. */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { sizeText } from '../../formats/size-text.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { slotKey } from '../../store/tables/tasks.ts'
import { isUnchangedCopy, type StoredVolume } from '../../store/tables/volumes.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import { overlaps, tasksMounting } from '../model/shared-volumes.ts'
import { formatVolumes, hasStarted } from '../model/task-volumes.ts'
import { claimsOf, findMismatch, mismatchText, reportOf } from '../volumes/claims.ts'
import {
  LOCATIONS_MAX,
  recordsAfterCopy,
  snapshotTimeMs,
  withFields,
  withoutCopies,
  writeRecords,
  type FinishedCopy,
} from '../volumes/copy-records.ts'
import {
  FailedCheck,
  moveAfterFailure,
  readySteps,
  recordsAfterStep,
  rejectedTask,
  releasesSource,
  storableError,
  type MoveStep,
} from '../volumes/move-steps.ts'
import { PAUSED_SHARE_MAX } from '../../store/specs/volume-failover.ts'
import { hostnameOf } from '../volumes/move-text.ts'
import type { TransferComponents } from './interfaces.ts'
import type { Job } from './job-finder.ts'

/** A first copy that took longer is repeated, because it leaves many changes to the final one. */
const QUICK_COPY_MS = 30_000
const FIRST_COPIES_MAX = 3

/** A destination writes each change three times: as a download, in a pack and in a file. */
const WRITES_PER_CHANGE = 3

/** Allows for what a task writes while it stops. */
const MARGIN_BYTES = 8 << 20

type Snapshot = Pick<FinishedCopy, 'takenMs' | 'keptAs'>

export class JobRunner {
  readonly #components: TransferComponents
  readonly #job: Job
  readonly #options: { readonly signal: AbortSignal }

  /** `signal` must abort as soon as the job is no longer needed. */
  constructor(components: TransferComponents, job: Job, signal: AbortSignal) {
    this.#components = components
    this.#job = job
    this.#options = { signal }
  }

  /** @throws the reason why the job must be tried again */
  async run(): Promise<void> {
    const job = this.#job
    switch (job.phase) {
      case 'scheduled':
        return await this.#recordCopy(await this.#copy())
      case 'first-copy':
        return await this.#finishStep(job, await this.#copyUntilQuick())
      case 'final-copy':
        return await this.#copyFinally(job)
      case 'checking':
        if (await this.#verify()) await this.#finishStep(job, { takenMs: 0, keptAs: [] })
        return
      case 'verifying':
        await this.#verify()
        return
      default:
        job satisfies never
    }
  }

  /** Records why the job is not making progress. @throws the errors of a proposal */
  async report(cause: unknown, attempts = 1): Promise<void> {
    const { phase, toNodeId, volumes } = this.#job
    if (phase === 'verifying') return
    const { store } = this.#components
    if (phase !== 'scheduled' && isSwarmError(cause, 'NOT_FOUND') && (await this.#maybeForget()))
      return
    const isOccupied = isSwarmError(cause, 'ALREADY_EXISTS')
    const error = isOccupied
      ? `node ${hostnameOf(store, toNodeId)} has other data in ${formatVolumes(volumes)}`
      : storableError(cause)
    await this.#changeRecords((record) => {
      const { move, occupiedNodeIds: occupied = [] } = record
      const isNew = isOccupied && !occupied.includes(toNodeId)
      const isCurrent = move?.phase === phase && move.toNodeId === toNodeId
      return withFields(record, {
        ...(isNew && { occupiedNodeIds: [...occupied, toNodeId].slice(-LOCATIONS_MAX) }),
        ...(isCurrent && { move: { ...moveAfterFailure(move, cause, attempts), error } }),
        ...(phase === 'scheduled' && { copyError: error }),
      })
    })
  }

  async #copy({ markSource = false } = {}): Promise<Snapshot & { sentBytes: number }> {
    const { clock, log, transfers } = this.#components
    const { phase, volumes, fromNodeId, toNodeId } = this.#job
    const route = { volumes, fromNodeId, toNodeId }
    this.#assertSourceIsClaimed()
    const existing = this.#maySetAside() ? 'keep' : 'refuse'
    const containers = phase === 'final-copy' ? 'stopped' : 'pause'
    const request = { ...route, existing, containers, markSource } as const
    const { ageMs, keptAs, sentBytes, pausedMs } = await transfers.copy(request, this.#options)
    log.info({ ...route, phase, sentBytes, keptAs }, 'copied volumes')
    const periodMs = this.#job.phase === 'scheduled' ? this.#job.periodMs : 0
    if (periodMs > 0 && pausedMs > periodMs * PAUSED_SHARE_MAX)
      log.warn({ ...route, pausedMs, periodMs }, 'scheduled copies are pausing a task too often')
    return { takenMs: snapshotTimeMs(clock, ageMs), keptAs, sentBytes }
  }

  /** A copy of other data would take the place of the good one. @throws FAILED_PRECONDITION */
  #assertSourceIsClaimed(): void {
    const { store } = this.#components
    for (const record of this.#job.records) {
      for (const claim of claimsOf(record)) {
        // The source itself reports a volume that is missing.
        const report = reportOf(store, record.current.nodeId, claim.name)
        const mismatch = report && findMismatch(store, record, claim, report)
        if (mismatch === undefined) continue
        const cause = mismatchText(store, claim.name, mismatch)
        throw new SwarmError('FAILED_PRECONDITION', `node ${record.current.hostname} ${cause}`)
      }
    }
  }

  /**
   * The destination never replaces other data. It may rename an unchanged copy of anything, or data
   * that the slots themselves have left there, but not a volume that someone else may need.
   */
  #maySetAside(): boolean {
    const { store } = this.#components
    const { records, toNodeId, volumes } = this.#job
    const reports = volumes.flatMap((name) => reportOf(store, toNodeId, name) ?? [])
    const ownIds = new Set(records.flatMap(claimsOf).map(({ version }) => version?.volumeId))
    const isSpare = ({ state, version }: StoredVolume): boolean =>
      isUnchangedCopy({ state }) || (state === 'live' && ownIds.has(version.volumeId))
    if (reports.length > 0 && reports.every(isSpare)) return true
    return records.some((record) => {
      const left = record.abandoned.filter((location) => overlaps(location.volumes, volumes))
      const tasks = store.find('tasks', 'slot', slotKey(record)).filter(hasStarted)
      return [...left, ...tasks].some(({ nodeId }) => nodeId === toNodeId)
    })
  }

  /** The tasks are stopped once this has succeeded, so it ends with all the checks. */
  async #copyUntilQuick(): Promise<Snapshot> {
    const { clock } = this.#components
    await this.#assertPossible()
    for (let count = 1; ; count += 1) {
      const startMs = clock.monotonicMs()
      const snapshot = await this.#copy()
      await this.#recordCopy(snapshot)
      if (clock.monotonicMs() - startMs > QUICK_COPY_MS && count < FIRST_COPIES_MAX) continue
      await this.#assertPossible()
      const shortage = await this.#spaceShortage(snapshot.sentBytes)
      if (shortage === undefined) return { ...snapshot, keptAs: [] }
      // Only a further copy shows how much is changing.
      if (count > 1) throw shortage
    }
  }

  /** Looks for anything that would make a move fail after its tasks have been stopped. */
  async #assertPossible(): Promise<void> {
    const { store, transfers } = this.#components
    const { records, toNodeId: nodeId } = this.#job
    await Promise.all([this.#assertUnused('source'), this.#assertUnused('destination')])
    for (const { serviceId, slot } of records) {
      const reason = await transfers.checks.rejection({ nodeId, serviceId, slot }, this.#options)
      if (reason !== undefined) throw rejectedTask(store, nodeId, reason)
    }
  }

  /** The planner stops or waits for the tasks on the source, but it does not know of containers. */
  async #assertUnused(side: FailedCheck['side']): Promise<void> {
    const { store, transfers } = this.#components
    const { fromNodeId, toNodeId, volumes } = this.#job
    const nodeId = side === 'source' ? fromNodeId : toNodeId
    const use = await transfers.checks.volumeUse(nodeId, volumes, this.#options)
    const user = use?.containers.find(({ id }) => side === 'destination' || !store.get('tasks', id))
    if (user === undefined) return
    const subject = `container ${user.name} on node ${hostnameOf(store, nodeId)}`
    throw new FailedCheck(side, `${subject} is using ${formatVolumes(volumes)}; stop it`)
  }

  /** Checks that the destination has space for a final copy that sends as much as the last one. */
  async #spaceShortage(sentBytes: number): Promise<FailedCheck | undefined> {
    const { store, transfers } = this.#components
    const { toNodeId, volumes } = this.#job
    const neededBytes = WRITES_PER_CHANGE * sentBytes + MARGIN_BYTES
    const use = await transfers.checks.volumeUse(toNodeId, volumes, this.#options)
    if (use === undefined || use.freeBytes >= neededBytes) return undefined
    const message =
      `node ${hostnameOf(store, toNodeId)} lacks disk space for the final copy, which may ` +
      `need ${sizeText(neededBytes)}`
    return new FailedCheck('destination', message)
  }

  async #copyFinally(step: MoveStep): Promise<void> {
    const { store } = this.#components
    // A slot without a running task has no first copy.
    await this.#assertPossible()
    const startIndex = store.index
    const snapshot = await this.#copy({ markSource: releasesSource(store, step) })
    await this.#finishStep(step, snapshot, () => {
      const tasks = tasksMounting(store, step.fromNodeId, step.volumes)
      return tasks.every(({ meta }) => meta.createdVersion <= startIndex)
    })
  }

  #recordCopy(snapshot: Snapshot): Promise<void> {
    const copy = { ...this.#job, ...snapshot, isLeftover: this.#job.phase !== 'scheduled' }
    return this.#write(() => recordsAfterCopy(this.#components.store, copy))
  }

  /** The write is conditional on the records from which the step was derived once more. */
  #finishStep(step: MoveStep, snapshot: Snapshot, isCurrent = () => true): Promise<void> {
    const { store } = this.#components
    return this.#write(() => {
      const same = readySteps(store, step.fromNodeId).find(({ key }) => key === step.key)
      if (same !== undefined && isCurrent()) return recordsAfterStep(store, same, snapshot)
      throw new SwarmError('ABORTED', 'a task has used the volumes during the copy')
    })
  }

  /** Forgets the copies that their node has lost or changed. Returns whether all are intact. */
  async #verify(): Promise<boolean> {
    const { store, log } = this.#components
    const { toNodeId: nodeId, volumes, records } = this.#job
    const exists = store.get('nodes', nodeId) !== undefined
    // An interrupted command may have replaced a copy without recording that.
    const sources = records.flatMap(({ current, copies = [] }) => [
      current.nodeId,
      ...copies.filter((copy) => copy.nodeId === nodeId).map(({ sourceNodeId }) => sourceNodeId),
    ])
    const options = { ...this.#options, sourceNodeIds: [...new Set(sources)] }
    const states = exists ? await this.#components.transfers.inspect(nodeId, volumes, options) : []
    const lost = volumes.filter((_, position) => states[position] !== 'copy')
    if (lost.length === 0) return true
    log.warn({ nodeId, volumes: lost }, 'copies of volumes have been removed, used or replaced')
    await this.#changeRecords((record) => withoutCopies(record, nodeId, lost))
    return false
  }

  /** Removes the records of slots that were scaled away, if their volumes have been deleted too. */
  async #maybeForget(): Promise<boolean> {
    const { store, proposer, transfers } = this.#components
    const { records, fromNodeId, volumes } = this.#job
    const states = await transfers.inspect(fromNodeId, volumes, this.#options)
    const isUnused = (record: SlotVolumes): boolean =>
      store.find('tasks', 'slot', slotKey(record)).length === 0
    if (states.some((state) => state !== 'missing') || !records.every(isUnused)) return false
    const actions = records.map(({ id }) => ({ type: 'remove', table: 'slotVolumes', id }) as const)
    await proposer.propose(actions, this.#options)
    return true
  }

  #changeRecords(change: (record: SlotVolumes) => SlotVolumes): Promise<void> {
    const { store } = this.#components
    const { records, fromNodeId } = this.#job
    return this.#write(() => {
      return records
        .flatMap(({ id }) => store.get('slotVolumes', id) ?? [])
        .filter(({ current, serviceId }) => current.nodeId === fromNodeId && serviceId !== '')
        .map(change)
    })
  }

  async #write(derive: () => readonly SlotVolumes[]): Promise<void> {
    const { store, proposer } = this.#components
    const { signal } = this.#options
    const unlessEmpty: Proposer = {
      async propose(actions) {
        signal.throwIfAborted()
        return actions.length === 0 ? store : await proposer.propose(actions, { signal })
      },
    }
    await proposeContended(unlessEmpty, () => writeRecords(store, derive()))
  }
}
