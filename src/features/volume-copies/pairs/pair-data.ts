/**
 * Compares one pair's volumes on this node with the pair's record. The record is written after the
 * volumes, and counts only for those that descend from its versions, so it never claims too much.
 */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { LocalPair, PairCopy } from '../../../agent/standby/interfaces.ts'
import { isClockBehind } from '../../../base/clock.ts'
import type { BaseComponents } from '../../../base/components.ts'
import { errorText, isSwarmError } from '../../../base/errors.ts'
import { mismatchText } from '../../../control/volumes/claims.ts'
import { ageText } from '../../../control/volumes/move-text.ts'
import { driverOptions, localMounts, volumeNames } from '../../../control/model/task-volumes.ts'
import type { DiskSpace } from '../../../host/reclaimer.ts'
import type { Mesh } from '../../../mesh/interfaces.ts'
import { anchoredPathOf } from '../../../store/specs/compose-mounts.ts'
import type { Volume } from '../../../store/specs/local-volume.ts'
import type { MountSpec } from '../../../store/specs/spec.ts'
import { COPY_AGE_LABEL } from '../../../store/specs/volume-failover.ts'
import { dataPolicy, type DataPolicy } from '../../../store/specs/data-policy.ts'
import { includes, type VolumeVersion } from '../../../store/specs/volume-version.ts'
import { slotVolumesId, type VolumeClaim } from '../../../store/tables/slot-volumes.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import { isEmpty } from '../../../volumes/identity-file.ts'
import type { VolumeStore } from '../../../volumes/volume-store.ts'
import type { PairVolume } from '../methods.ts'
import type { NodeCopies } from '../node-copies.ts'
import { KEPT_LABEL, oldestFirst } from './kept-labels.ts'
import type { PairRecord, PairRecords } from './pair-records.ts'
import { isGroupAnchor } from '../../../store/specs/single-host.ts'

/** The stored time of an unchanged copy may lag by this share of the maximum age. */
const STORED_AGE_SHARE = 0.25
/** A copy is overdue this long after its interval has ended. */
const OVERDUE_MS = 10 * 60_000
/** After a boot, the next copy gets this long before it is overdue. */
const FIRST_COPY_MS = 2 * 60_000
/** A copy is old this long after its interval has ended. */
const OLD_MS = 60 * 60_000
/** The removal of a kept volume is reported for this long, so that the alert outlasts an outage. */
const REMOVAL_NOTICE_MS = 24 * 60 * 60_000

export interface PairComponents extends BaseComponents {
  readonly nodeId: string
  readonly store: StoreView
  readonly volumes: VolumeStore
  readonly diskSpace: DiskSpace
  readonly records: PairRecords
  readonly mesh: Pick<Mesh, 'request'>
  readonly loadCopies: () => Promise<NodeCopies>
  /** Returns a task's mounts with their options decrypted. */
  readonly mountsOf: (task: Task) => readonly MountSpec[]
}

export class PairData {
  /** The local volumes of the last task that was known. */
  names: readonly string[]
  /** Why those volumes can never be copied. */
  mountError: string | undefined
  /** The numbers of copies, and of snapshots for them, since the daemon started. */
  copyCount = 0
  snapshotCount = 0
  /** Set while the removal of a kept volume waits for replaceable data to make room first. */
  removalWait: { readonly sinceMs: number; readonly bytes: number } | undefined
  readonly #components: PairComponents
  readonly #startedMs: number
  #local: LocalPair
  /** The task from which {@link names} was read. */
  #taskId: string | undefined
  readonly #empty = new Set<string>()
  #isReplacing = false
  #kept: readonly Volume[] = []
  #removal: { readonly text: string | undefined; readonly sinceMs: number }
  /** When the two nodes last had the same data. */
  #taken: { readonly wallMs: number; readonly monotonicMs: number } | undefined

  constructor(components: PairComponents, local: LocalPair) {
    const { clock } = components
    this.#components = components
    this.#startedMs = clock.monotonicMs()
    this.#local = local
    this.names = this.record?.volumes.map(({ name }) => name) ?? []
    this.#removal = { text: this.record?.removal, sinceMs: clock.monotonicMs() }
    const wallMs = this.record?.takenMs
    if (wallMs === undefined) return
    // If the wall clock was set back, the age is unknown. The time floor does not help, because it
    // does not count the time for which this node was off while its partner kept writing.
    const isKnown = clock.wallMs() >= wallMs && !isClockBehind(clock)
    const ageMs = isKnown ? clock.wallMs() - wallMs : Infinity
    this.#taken = { wallMs, monotonicMs: clock.monotonicMs() - ageMs }
  }

  get local(): LocalPair {
    return this.#local
  }

  get record(): PairRecord | undefined {
    return this.#components.records.get(this.#local.pair.id)
  }

  get policy(): DataPolicy {
    const service = this.#components.store.get('services', this.#local.pair.serviceId)
    const policy = dataPolicy(service?.spec ?? {})
    return service === undefined ? { ...policy, removesKept: false } : policy
  }

  get takenMs(): number | undefined {
    return this.#taken?.wallMs
  }

  get takenMonotonicMs(): number {
    return this.#taken?.monotonicMs ?? -Infinity
  }

  /** Oldest first. */
  get kept(): readonly Volume[] {
    return this.#kept.filter(({ name }) => this.versionOf(name) !== undefined)
  }

  get keptAs(): readonly string[] {
    return this.kept.map(({ name }) => name)
  }

  /** Completes the sentence "the node has removed …". */
  get removal(): string | undefined {
    const { text, sinceMs } = this.#removal
    return this.#components.clock.monotonicMs() - sinceMs < REMOVAL_NOTICE_MS ? text : undefined
  }

  async noteRemoval(text: string): Promise<void> {
    this.#removal = { text, sinceMs: this.#components.clock.monotonicMs() }
    await this.save(this.record ?? { turn: 0, volumes: [] })
  }

  update(local: LocalPair): void {
    this.#local = local
    if (local.task !== undefined && local.task.id !== this.#taskId) this.#readMounts(local.task)
  }

  recorded(name: string): PairVolume | undefined {
    return this.record?.volumes.find((volume) => volume.name === name)
  }

  versionOf(name: string): VolumeVersion | undefined {
    return this.#components.volumes.identities.reports.get(name)?.version
  }

  hasFiles(name: string): boolean {
    return !this.#empty.has(name)
  }

  /** Returns the leader's claim, if the leader knows that this node is the primary. */
  claimOf(name: string): VolumeClaim | undefined {
    const { store, nodeId } = this.#components
    const { task, pair, turn, isPrimary } = this.#local
    if (task === undefined || !isPrimary || turn !== pair.turn) return undefined
    const slot = store.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))
    if (slot?.current.nodeId !== nodeId) return undefined
    return slot.claims?.find((claim) => claim.name === name)
  }

  /** Reads volumes that the caller holds exclusively. `verify` also lists the files of a copy. */
  async examine(names: readonly string[], depth: 'ensure' | 'verify'): Promise<void> {
    const { identities, copies } = this.#components.volumes
    for (const name of names) {
      const exists = (await identities[depth](name)) !== undefined
      const mountpoint = join(copies.root, name)
      if (exists && !(await isEmpty({ mountpoint }))) this.#empty.delete(name)
      else this.#empty.add(name)
    }
  }

  /** Reads all of the pair's volumes, including the kept ones. */
  async refresh(depth: 'ensure' | 'verify'): Promise<void> {
    const { volumes } = this.#components
    const { names } = this
    if (names.length === 0 || this.mountError !== undefined) return
    await volumes.exclusively(names, () => this.examine(names, depth))
    const kept: Volume[] = []
    for (const name of await volumes.copies.names()) {
      const volume = name.includes('-kept-') ? await volumes.find(name) : undefined
      if (volume === undefined || !names.includes(volume.labels?.[KEPT_LABEL] ?? '')) continue
      await volumes.exclusively([name], () => volumes.identities.read(name))
      kept.push(volume)
    }
    this.#kept = kept.toSorted(oldestFirst)
  }

  /** Completes the sentence "the node …" if the volume lacks the pair's data. */
  lossOf(name: string): string | undefined {
    const { store, volumes } = this.#components
    const [recorded, version] = [this.recorded(name), this.versionOf(name)]
    if (recorded === undefined) return `has not received a copy of volume ${name} yet`
    if (version === undefined) return mismatchText(store, name, { type: 'missing' })
    if (version.volumeId !== recorded.version.volumeId)
      return mismatchText(store, name, { type: 'different' })
    // A task may empty its own volume. A missing disk shows in the identity instead.
    const isCopy = !this.#local.isPrimary && volumes.identities.reports.get(name)?.state !== 'live'
    if (isCopy && recorded.hasFiles && !this.hasFiles(name))
      return `has lost all files of volume ${name}`
    const isOlder = this.record?.turn === this.#local.turn && !includes(version, recorded.version)
    return isOlder ? mismatchText(store, name, { type: 'older' }) : undefined
  }

  /** Returns the state if it follows from the task alone. */
  fixedState(): PairCopy | undefined {
    if (this.#local.task === undefined) return { state: 'missing' }
    if (this.#isReplacing) return { state: 'stale' }
    if (this.mountError !== undefined) return { state: 'missing', error: this.mountError }
    return this.names.length === 0 ? { state: 'unneeded' } : undefined
  }

  /** Judges the volumes as the standby's copy, whatever their age. */
  stateOf(names: readonly string[]): PairCopy {
    const [loss] = names.flatMap((name) => this.lossOf(name) ?? [])
    if (loss !== undefined) return { state: 'missing', error: `the standby ${loss}` }
    if (this.record?.turn !== this.#local.turn)
      return { state: 'stale', error: "the standby's data is from before the last takeover" }
    // A trial start makes a copy `live`, and the start gate keeps all other tasks away from it.
    const { reports } = this.#components.volumes.identities
    const edited = names.find((name) => reports.get(name)?.state === 'changed')
    if (edited === undefined) return { state: 'current' }
    return { state: 'stale', error: `the standby's copy of volume ${edited} has been modified` }
  }

  /** `graceMs` does not count towards the age. */
  withAgeLimit(copy: PairCopy, graceMs = 0): PairCopy {
    const limitMs = this.policy.maxCopyAgeMs
    const ageMs = this.#ageMs()
    if (copy.state !== 'current') return copy
    if (ageMs <= limitMs + graceMs) {
      const hasJustStarted = this.#components.clock.monotonicMs() - this.#startedMs < FIRST_COPY_MS
      if (hasJustStarted || ageMs <= this.#intervalMs() + OVERDUE_MS) return copy
      const isConnected = this.#local.partner !== undefined
      const cause = isConnected ? "the primary's task is healthy" : 'the two nodes are connected'
      return { ...copy, error: `the next copy is overdue; check that ${cause}` }
    }
    const verb = ageMs === Infinity ? 'has an unknown age, and may be' : 'is'
    const error = `the standby's copy ${verb} older than ${COPY_AGE_LABEL}=${ageText(limitMs)}`
    return { ...copy, state: 'stale', error }
  }

  /** `graceMs` does not count towards the age. */
  isOld(graceMs: number): boolean {
    return this.#ageMs() - graceMs > this.#intervalMs() + OLD_MS
  }

  /** Notes that both nodes had these volumes `ageMs` ago. */
  async onCopied(
    turn: number,
    volumes: readonly PairVolume[],
    { ageMs, stretchedMs }: { readonly ageMs: number; readonly stretchedMs?: number | undefined },
  ): Promise<void> {
    const { clock } = this.#components
    const wallMs = Math.floor(clock.wallMs() - ageMs)
    this.#taken = { wallMs, monotonicMs: clock.monotonicMs() - ageMs }
    this.copyCount += 1
    const { takenMs = Infinity, removal, ...stored } = this.record ?? {}
    // After a reboot, the standby must not mistake an unchanged copy for an old one.
    const lagMaxMs = this.#local.isPrimary ? Infinity : OLD_MS / 2
    const isRecent =
      Math.abs(wallMs - takenMs) < Math.min(lagMaxMs, this.policy.maxCopyAgeMs * STORED_AGE_SHARE)
    const copy = { turn, volumes, ...(stretchedMs !== undefined && { stretchedMs }) }
    if (isRecent && removal === this.removal && isDeepStrictEqual(stored, copy)) return
    await this.save({ ...copy, takenMs: wallMs })
  }

  /**
   * Lets `replace` put other data in the standby's volumes, which the caller holds exclusively, and
   * records it for the turn that this node is about to start. `commonMs` may be NaN.
   */
  async replaceData(commonMs: number, replace: () => Promise<void>): Promise<void> {
    this.#isReplacing = true
    try {
      await replace()
      await this.examine(this.names, 'ensure')
      const volumes = this.names.flatMap((name) => {
        const version = this.versionOf(name)
        return version === undefined ? [] : { name, version, hasFiles: this.hasFiles(name) }
      })
      // The time only describes the rollback, and must not make the chosen data count as old.
      const monotonicMs = this.#components.clock.monotonicMs()
      this.#taken = commonMs >= 0 ? { wallMs: commonMs, monotonicMs } : undefined
      await this.save({ turn: this.#local.turn + 1, volumes })
    } finally {
      this.#isReplacing = false
    }
  }

  /** An outdated file is safe, and a primary with a full disk needs its copies most. */
  async save(record: PairRecord): Promise<void> {
    const { records, log } = this.#components
    const { id } = this.#local.pair
    try {
      await records.save(id, { ...record, removal: this.removal })
    } catch (error) {
      if (!isSwarmError(error, 'STORAGE_FULL')) throw error
      log.warn({ pair: id, err: error }, "could not store the state of a standby's copy")
    }
  }

  #intervalMs(): number {
    const { standbyIntervalMs: minMs, standbyIntervalMaxMs: maxMs } = this.policy
    return Math.max(minMs, Math.min(this.record?.stretchedMs ?? 0, maxMs))
  }

  #ageMs(): number {
    return this.#components.clock.monotonicMs() - this.takenMonotonicMs
  }

  #readMounts(task: Task): void {
    const { store, mountsOf } = this.#components
    try {
      const ContainerSpec = { ...task.spec.ContainerSpec, Mounts: mountsOf(task) }
      const mounts = localMounts({ ContainerSpec })
      const tied = mounts.find((mount) => {
        if (isGroupAnchor(mount.Source)) return false
        return anchoredPathOf(mount) !== undefined || Object.keys(driverOptions(mount)).length > 0
      })
      this.names = volumeNames(store, task, mounts)
      this.mountError = tied && `volume ${tied.Source} is tied to its node and cannot be copied`
      this.#taskId = task.id
    } catch (error) {
      // The task's key may still arrive.
      if (!isSwarmError(error)) throw error
      this.mountError = errorText(error)
    }
  }
}
