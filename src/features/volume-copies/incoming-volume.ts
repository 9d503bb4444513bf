/** One volume on the destination of a copy: its existing files, and the data that has arrived. */
import { dirname, join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { assert } from '../../base/assert.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import type { DiskSpace } from '../../host/reclaimer.ts'
import type { ExchangeComponents } from '../../image/chunks/transfer/download-peers.ts'
import type { Digest } from '../../image/oci/digest.ts'
import { DiskReserve } from '../../image/storage/disk-reserve.ts'
import type { Volume, VolumeCopy } from '../../store/specs/local-volume.ts'
import type { VolumeVersion } from '../../store/specs/volume-version.ts'
import type { KeptVolume } from '../../volumes/copy-state.ts'
import { saveIdentities, type Identity } from '../../volumes/identity-file.ts'
import { supportsReflinks } from '../../volumes/shared-extents.ts'
import type { VolumeStore } from '../../volumes/volume-store.ts'
import { ChunkPlan } from './chunk-plan.ts'
import { examineVolume, type ExistingVolume } from './existing-volume.ts'
import type { PlannedPack } from './planned-pack.ts'
import { syncPath } from '../../base/durable-file.ts'
import { ManifestDiff } from './manifest-diff.ts'
import type { Sharing } from './file-reuse.ts'
import {
  stagingPaths,
  type Installation,
  type StagedCopy,
} from '../../volumes/scanning/install-journal.ts'
import { NO_ENTRIES } from '../../volumes/scanning/entry-list.ts'
import { encodeManifest } from '../../volumes/scanning/manifest.ts'
import { layerOfBytes } from './memory-layer.ts'
import type { ReceiveStep, StepContext } from './messages.ts'
import { ReceivedChunks } from './received-chunks.ts'
import { emptySourceProblem, replacementProblem } from './replacement-rule.ts'
import { removeScan } from '../../volumes/scanning/scan-file.ts'
import { scanAndSummarise, summaryOf } from './volume-summary.ts'
import { SourceLink, type HeldManifest } from './source-link.ts'
import { assertSpace, type MeasuredVolume } from './space-estimates.ts'
import { buildTree, hasOtherNames } from './tree-builder.ts'
import { VolumeScanner } from '../../volumes/scanning/volume-scanner.ts'
import type { PairVolume, Snapshot } from './methods.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

const FEW_CHUNKS_BYTES = 4 << 20

export interface IncomingComponents extends ExchangeComponents {
  readonly volumes: VolumeStore
  readonly diskSpace: DiskSpace
}

export interface SpaceNeed {
  /** The free space that the rest of the copy needs. */
  readonly bytes: number
  /** The size of the volumes. */
  readonly dataBytes: number
  /** Whether the copy sets aside data that a takeover has left behind. */
  readonly followsTakeover: boolean
}

/** A pair's record of the destination's volumes. */
export interface CopyHistory {
  /** A volume that still equals its last snapshot counts as an unchanged copy of that version. */
  readonly snapshots: readonly PairVolume[]
  /** A volume that is kept gets this label, with its former name as the value. */
  readonly keptLabel: string
  /** It also gets these. */
  readonly otherLabels: Volume['labels']
  /** And these, if a takeover has left it behind. */
  readonly takeoverLabels: Volume['labels']
  /** Removes older kept volumes, if that is allowed and necessary. */
  readonly reclaim: (need: SpaceNeed, signal: AbortSignal) => Promise<void>
}

interface IncomingOptions extends Pick<ReceiveStep, 'fromNodeId' | 'existing' | 'identifies'> {
  /** The source's version when the copy began. */
  readonly announced: VolumeVersion | undefined
  readonly history: CopyHistory | undefined
  readonly onBytes: (bytes: number) => void
}

export class IncomingVolume implements MeasuredVolume, AsyncDisposable {
  readonly name: string
  readonly #components: IncomingComponents
  readonly #options: IncomingOptions
  readonly #paths: ReturnType<typeof stagingPaths>
  readonly #reserve: DiskReserve
  readonly #link: SourceLink
  /** The digest of the existing volume's manifest, once it is known. */
  heldManifest: Digest | undefined
  #lastManifest: Digest | undefined
  #wasUsed = (): boolean => false
  #existing: ExistingVolume | undefined
  /** An unchanged volume is not scanned, unless the source's differs from it. */
  #old: HeldManifest | undefined
  #new: HeldManifest | undefined
  #received: ReceivedChunks | undefined
  #plan: ChunkPlan | undefined
  #staged: StagedCopy = { patches: [] }
  /** Whether the existing volume is set aside, unless it equals the snapshot. */
  #keeps = false
  #isForced = false
  #canClone = false
  /** Set if an update in place could fail after its commit. */
  #needsNewTree = false
  #identity: Identity | undefined
  /** Holds the scan of the existing volume, which the installation updates. */
  #scanner: VolumeScanner | undefined

  constructor(components: IncomingComponents, name: string, options: IncomingOptions) {
    const { copies } = components.volumes
    this.name = name
    this.#components = components
    this.#options = options
    this.#paths = stagingPaths(copies, name)
    this.#reserve = new DiskReserve(copies.root)
    this.#link = new SourceLink(components, {
      nodeId: options.fromNodeId,
      directory: copies.path(name, 'incoming'),
      reserve: this.#reserve,
      onBytes: options.onBytes,
    })
  }

  /** Whether the existing volume already equals the snapshot. */
  get isUpToDate(): boolean {
    const { heldManifest } = this
    return !this.#isForced && heldManifest !== undefined && heldManifest === this.#lastManifest
  }

  /** Whether the existing volume will be set aside, unless it equals the snapshot. */
  get isKept(): boolean {
    return this.#keeps
  }

  /** Whether the pair's own data will be set aside, as opposed to a user's edits or other data. */
  get followsTakeover(): boolean {
    const { version, isEdited = true } = this.#existing ?? {}
    const versions = [this.#lastSnapshot?.version, this.#options.announced]
    const isOwn = versions.every((other) => other && other.volumeId === version?.volumeId)
    return this.#keeps && !this.isUpToDate && isOwn && !isEdited
  }

  /** Sets the existing volume aside even if it has no writes of its own, or equals the snapshot. */
  keep(): void {
    if (this.#keeps || this.#existing?.isVacant !== false) return
    this.#keeps = this.#isForced = true
  }

  async existingBytes(signal: AbortSignal): Promise<number> {
    return this.#existing ? await this.#components.volumes.sizeOf(this.#existing.volume, signal) : 0
  }

  get sizeBytes(): number {
    return this.#new?.entries.dataBytes ?? 0
  }

  get belongsToPair(): boolean {
    return this.#options.history !== undefined
  }

  get sharing(): Sharing {
    const isReused = !this.#keeps && !this.#needsNewTree
    if (isReused && this.#existing?.isVacant === false) return 'in place'
    return this.#canClone ? 'reflinks' : 'none'
  }

  get plan(): ChunkPlan | undefined {
    return this.#plan
  }

  /** Checks that the volume may be replaced. @throws ALREADY_EXISTS, FAILED_PRECONDITION */
  async open(signal: AbortSignal): Promise<void> {
    const { name } = this
    const { volumes } = this.#components
    await volumes.exclusively([name], async () => {
      await volumes.copies.beforeRead(name)
      await this.removeStaged()
      const scanner = (this.#scanner = await this.#openScanner())
      const options = { scanner, identifies: this.#identifies, signal }
      this.#existing = await examineVolume(volumes, name, options)
      this.heldManifest = this.#existing?.manifest
      this.#wasUsed = volumes.copies.watch(name)
    })
    this.#onProblem(this.#problemWith(this.#options.announced))
  }

  /** Finds the chunks that this node already has. */
  async index({ signal }: StepContext): Promise<void> {
    const directory = join(this.#components.volumes.copies.path(this.name, 'incoming'), 'received')
    this.#received = await ReceivedChunks.open(directory, this.#reserve)
    if (this.#existing === undefined) return
    if (this.heldManifest === undefined) await this.#scanExisting(this.#existing.volume, signal)
    this.#keeps &&= this.#problemWith(this.#options.announced) !== undefined
  }

  /** Call once it is known whether the volume is kept. */
  async probeReflinks(): Promise<void> {
    const directory = this.#components.volumes.copies.path(this.name, 'incoming')
    this.#canClone = this.#keeps && (await supportsReflinks(directory))
  }

  async fetchManifest(digest: Digest, signal: AbortSignal): Promise<void> {
    this.#lastManifest = digest
    if (this.isUpToDate || digest === this.#new?.layer.indexDigest) return
    if (this.#existing !== undefined && this.#old === undefined)
      await this.#scanExisting(this.#existing.volume, signal)
    const held = [this.#new, this.#old].filter((manifest) => manifest !== undefined)
    this.#plan = undefined
    const manifest = await this.#link.manifest(digest, held, signal)
    this.#new = { ...manifest, layer: await layerOfBytes(encodeManifest(manifest)) }
  }

  /** @throws ALREADY_EXISTS */
  checkFinalManifest(): void {
    if (this.isUpToDate || this.#old === undefined || this.#existing?.version !== undefined) return
    this.#onProblem(emptySourceProblem(this.#old.entries, required(this.#new).entries))
  }

  /** Returns the chunks that the last manifest needs and this node lacks. */
  async missingPacks(): Promise<readonly PlannedPack[]> {
    if (this.isUpToDate) return []
    if (this.#plan?.packs.length === 0) return []
    const { entries } = required(this.#new)
    const received = required(this.#received)
    const oldEntries = this.#old?.entries ?? NO_ENTRIES
    this.#plan = undefined
    this.#plan = await ChunkPlan.create(await ManifestDiff.create(entries, oldEntries), received)
    return this.#plan.packs
  }

  /** Deletes what earlier attempts received and the last manifest does not need. */
  dropUnneeded(): Promise<void> {
    return required(this.#received).dropUnneeded()
  }

  fetchPack(digest: Digest, signal: AbortSignal): Promise<void> {
    return this.#link.pack(digest, required(this.#received), signal)
  }

  async build(context: StepContext): Promise<void> {
    if (this.isUpToDate) return
    const plan = required(this.#plan)
    const claimSpace = (bytes: number): Promise<void> => this.#claimSpace(bytes)
    const options = { ...context, plan, paths: this.#paths, sharing: this.sharing, claimSpace }
    const staged = await buildTree(options).catch(async (error: unknown) => {
      // The next attempt must read the existing files again.
      if (isSwarmError(error, 'STORAGE_CORRUPT')) await removeScan(this.#scanFile)
      throw error
    })
    if (staged === undefined) {
      this.#needsNewTree = true
      await this.removeStaged()
      return await this.build(context)
    }
    this.#staged = staged
    // The patches may make files longer.
    const patchBytes = this.#staged.patches.reduce((sum, patch) => sum + patch.patchBytes, 0)
    const isShort = patchBytes > (await bytesAboveReserve(this.#paths.patches))
    // A few chunks are cheap to fetch again, and never reach the disk if they go before the sync.
    if (isShort || plan.receivedBytes < FEW_CHUNKS_BYTES) await this.dropUnneeded()
    await assertSpace(this.#components.diskSpace, patchBytes, context.signal)
  }

  /** Syncs what was built, or returns false if that requires a sync of the whole file system. */
  async maybeSync(): Promise<boolean> {
    // The files that stay may not be on disk yet, unless they are a copy.
    if (this.#existing?.isCopy !== true) return false
    if (this.isUpToDate) return true
    if (this.sharing !== 'in place' || this.#staged.changes !== undefined) return false
    const { patches } = this.#paths
    for (const path of [patches, dirname(patches), dirname(dirname(patches))]) await syncPath(path)
    return true
  }

  /**
   * Checks again that the snapshot may be installed. Call while holding the volume exclusively.
   * @throws ABORTED, FAILED_PRECONDITION
   */
  async accept(snapshot: Snapshot | undefined, signal: AbortSignal): Promise<void> {
    const { fingerprint } = this.#existing ?? {}
    // Nothing is replaced, and the marker will reveal an edit since the first look.
    const known = this.isUpToDate && this.#old === undefined ? this.#existing : undefined
    const options = {
      scanner: await this.#openScanner(),
      identifies: this.#identifies,
      signal,
      known,
    }
    this.#existing = await examineVolume(this.#components.volumes, this.name, options)
    const isChanged = this.#wasUsed() || fingerprint !== this.#existing?.fingerprint
    if (isChanged || (await this.#hasGainedLinks())) {
      const message = `volume ${this.name} was used or changed during the copy, so it was kept`
      throw new SwarmError('ABORTED', message)
    }
    const problem = this.#problemWith(snapshot?.version)
    if (problem !== undefined && !this.#keeps && this.#options.existing !== 'replace')
      throw new SwarmError('ABORTED', `volume ${this.name} was kept, because it ${problem}`)
    const hasIdentity = this.#identifies || this.#components.volumes.identities.hasFile(this.name)
    if (snapshot !== undefined && hasIdentity)
      this.#identity = { ...snapshot, state: 'copy', otherNodeId: this.#options.fromNodeId }
  }

  async installation(copy: VolumeCopy): Promise<Installation> {
    const { identities } = this.#components.volumes
    const { labels } = required(this.#new)
    const old = this.#existing?.volume
    const root = this.sharing === 'in place' ? this.#paths.volume : this.#paths.tree
    const isRecorded = old !== undefined && isDeepStrictEqual(old.labels, labels)
    return {
      name: this.name,
      copy,
      ...this.#staged,
      record: isRecorded ? undefined : { labels },
      kept: this.#keeps ? await this.#planKept(required(old)) : undefined,
      identities: (await identities.planSwap(this.name, root, this.#identity)).next,
    }
  }

  /** Lists the new files once they are in place, and returns their fingerprint. */
  async scanInstalled(): Promise<string> {
    const { labels, entries, layer } = required(this.#new)
    // The listing is about to need their memory.
    this.#plan = this.#old = undefined
    const scanner = required(this.#scanner)
    const listing = await scanner.assume(entries)
    // The file system may have rounded a time, or added an attribute.
    if (await listing.entries.equals(entries))
      scanner.summarise(await summaryOf(listing, { labels, manifest: layer.indexDigest }))
    await scanner.save()
    return scanner.summary?.fingerprint ?? (await listing.entries.fingerprint())
  }

  /** Call while still holding the volume, after it was installed or found to be up to date. */
  async finish(copy: VolumeCopy): Promise<void> {
    const { copies, identities } = this.#components.volumes
    const { name } = this
    if (this.isUpToDate) {
      await copies.mark(name, { ...copy, fingerprint: required(this.#existing).fingerprint })
      if (this.#identity === undefined) await saveIdentities(copies.path(name, 'identity'), [])
      else await identities.write(name, this.#identity)
      await removeTree(copies.path(name, 'incoming'))
    }
    await (this.#identifies ? identities.ensure(name) : identities.read(name))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#received?.[Symbol.asyncDispose]()
    // An installation that has been committed still needs the staged files.
    await this.#components.volumes.copies.beforeRead(this.name)
    await this.removeStaged()
  }

  get #identifies(): boolean {
    return this.#options.identifies === true || this.#components.volumes.identities.isEnabled
  }

  get #lastSnapshot(): PairVolume | undefined {
    return this.#options.history?.snapshots.find(({ name }) => name === this.name)
  }

  get #scanFile(): string {
    return this.#components.volumes.copies.path(this.name, 'scan')
  }

  async #hasGainedLinks(): Promise<boolean> {
    for (const { path } of this.sharing === 'in place' ? this.#staged.patches : [])
      if (await hasOtherNames(this.#paths.volume, path)) return true
    return false
  }

  #openScanner(): Promise<VolumeScanner> {
    const paths = { root: this.#paths.volume, scanFile: this.#scanFile }
    return VolumeScanner.open(this.#components.clock, paths)
  }

  async #scanExisting(volume: Volume, signal: AbortSignal): Promise<void> {
    const scanner = required(this.#scanner)
    const { entries, layer } = await scanAndSummarise(scanner, volume, signal)
    await scanner.save()
    this.#old = { entries, layer }
    this.heldManifest = layer.indexDigest
  }

  #problemWith(source: VolumeVersion | undefined): string | undefined {
    const existing = this.#existing
    if (existing?.isVacant !== false) return undefined
    const last = this.#lastSnapshot
    const isUnchanged = last?.manifest !== undefined && last.manifest === this.heldManifest
    return replacementProblem(isUnchanged ? { ...last, isCopy: true } : existing, source)
  }

  async #planKept(volume: Volume): Promise<KeptVolume> {
    const { keptLabel: label, otherLabels, takeoverLabels } = this.#options.history ?? {}
    const isFromTakeover = this.followsTakeover
    const added = { ...otherLabels, ...(isFromTakeover && takeoverLabels) }
    const labelled = label && { labels: { ...volume.labels, ...added, [label]: this.name } }
    const kept = await this.#components.volumes.replacements.planKept({ ...volume, ...labelled })
    return { ...kept, isFromTakeover }
  }

  /** Applies the request's choice for other data. @throws ALREADY_EXISTS */
  #onProblem(problem: string | undefined): void {
    if (problem === undefined) return
    if (this.#options.existing === 'refuse')
      throw new SwarmError('ALREADY_EXISTS', `volume ${this.name} exists, and ${problem}`)
    this.#keeps = this.#options.existing === 'keep'
  }

  /** On a small disk, the received chunks make way for the files that are built from them. */
  async #claimSpace(bytes: number): Promise<void> {
    try {
      await this.#reserve.consume(bytes)
    } catch (error) {
      if (!isSwarmError(error, 'STORAGE_FULL')) throw error
      await this.dropUnneeded()
      await this.#components.diskSpace.reclaim(bytes)
      await this.#reserve.consume(bytes)
    }
  }

  async removeStaged(): Promise<void> {
    const { tree, changes, patches, discarded } = this.#paths
    for (const path of [tree, changes, patches, discarded]) await removeTree(path)
  }
}

function required<T>(value: T | undefined): T {
  assert(value !== undefined, 'the receiver runs the steps of a copy in order')
  return value
}
