/** The source's session of a copy. */
import { delay, wallTimeText, type Clock } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { isSwarmError, invalidArgument, preconditionError, SwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { syncFileSystems } from '../../host/files/durable-directory.ts'
import type { ChunkSource } from '../../image/chunks/local-chunks.ts'
import { isExternalVolume } from '../../store/specs/local-volume.ts'
import { mountedStorageError, type VolumeStore } from '../../volumes/volume-store.ts'
import { totalBytes } from '../../volumes/scanning/entry-list.ts'
import type { VolumeSummary } from '../../volumes/scanning/scan-file.ts'
import type { PackRequest, Message, SendStep, Step, StepContext } from './messages.ts'
import { OutgoingVolume } from './outgoing-volume.ts'
import { SourceVersion } from './source-version.ts'
import { VolumeScanner } from '../../volumes/scanning/volume-scanner.ts'
import type { VolumePauses } from '../../containers/volume-pauses.ts'
import type { Digest } from '../../image/oci/digest.ts'

const REPLICA_TIMEOUT_MS = 30_000
/** A task releases its volumes shortly after it is reported as stopped. */
const RELEASE_TIMEOUT_MS = 5_000
const RELEASE_POLL_MS = 50
/** The final pass is repeated if a container starts or stops during it. */
const PAUSE_ATTEMPTS = 3
const PAUSE_RETRY_MS = 1_000

export interface SenderComponents {
  readonly clock: Clock
  readonly volumes: VolumeStore
  /** Resolves once this node's replica has reached a position in the log. */
  readonly waitForIndex: (index: number, options: { readonly signal: AbortSignal }) => Promise<void>
  readonly pauses: Pick<VolumePauses, 'whilePaused'>
}

export class CopySender implements AsyncDisposable {
  readonly #components: SenderComponents
  readonly #request: SendStep
  readonly #outgoing: OutgoingVolume[] = []
  /** Keeps a destination from having several packs assembled together, or one during a scan. */
  readonly #queue = new SerialQueue()
  /** The destination downloads one pack while the next is assembled. */
  #packs: (ChunkSource | undefined)[] = []
  /** Functions that tell whether each volume has been used since the final pass. */
  #wasUsed: readonly (() => boolean)[] = []
  /** Tells whether no container has used the volumes since the session opened. */
  #hasStayedIdle = (): boolean => false
  /** Whether the last pass found that the destination already has all volumes. */
  #isHeld = false

  constructor(components: SenderComponents, request: SendStep) {
    this.#components = components
    this.#request = request
  }

  get toNodeId(): string {
    return this.#request.toNodeId
  }

  /** The layers that the destination may download. */
  get layers(): readonly ChunkSource[] {
    const layers = [...this.#outgoing.map(({ manifest }) => manifest), ...this.#packs]
    return layers.filter((layer) => layer !== undefined)
  }

  run(step: Step, context: StepContext): Promise<unknown> {
    if (step.type === 'send') return this.#open(context.signal)
    if (step.type === 'scan') return this.#queue.run(() => this.#scan(step, context))
    if (step.type === 'confirm') return this.#confirm(step.marks)
    throw invalidArgument(`copy: the source has no step "${step.type}"`)
  }

  /** Assembles a pack, which replaces the last but one. @throws INVALID_ARGUMENT */
  pack({ volume, parts }: PackRequest): Promise<Digest | null> {
    const outgoing = this.#outgoing.find((candidate) => candidate.volume.name === volume)
    if (outgoing === undefined || this.#queue.size > 0)
      throw invalidArgument(`volume ${volume}: unexpected request for chunks`)
    return this.#queue.run(async () => {
      this.#packs = this.#packs.slice(-1)
      const pack = await outgoing.pack(parts)
      this.#packs.push(pack)
      return pack?.indexDigest ?? null
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#queue.settled()
    for (const outgoing of this.#outgoing) await outgoing[Symbol.asyncDispose]()
  }

  async #open(signal: AbortSignal): Promise<Message<'sendResult'>> {
    const { clock, volumes } = this.#components
    const identifies = this.#request.identifies === true || volumes.identities.isEnabled
    for (const name of this.#request.volumes) {
      await volumes.copies.beforeRead(name)
      const volume = await volumes.find(name)
      if (volume === undefined) throw new SwarmError('NOT_FOUND', `get ${name}: no such volume`)
      if (isExternalVolume(volume.options)) throw mountedStorageError(name)
      const version = await volumes.exclusively([name], () =>
        SourceVersion.open(volumes, name, identifies),
      )
      const paths = { root: volume.mountpoint, scanFile: volumes.copies.path(name, 'scan') }
      const scanner = await VolumeScanner.open(clock, paths)
      this.#outgoing.push(new OutgoingVolume(volume, { scanner, version }, volumes.copies.root))
    }
    if (this.#request.containers === 'stopped') await this.#untilStopped(signal)
    this.#hasStayedIdle = await this.#watchIdle()
    // Concurrent checks would fill the thread pool.
    this.#outgoing[0]?.beginCheck(signal)
    const versions = this.#outgoing.map(({ version }) => version.announced ?? null)
    return { versions, keepsLastPack: true }
  }

  #watchIdle(): Promise<() => boolean> {
    const { volumes } = this.#components
    return volumes.exclusively(this.#request.volumes, async () => {
      const wasUsed = this.#request.volumes.map((name) => volumes.copies.watch(name))
      const isIdle = (await this.#activeVolume()) === undefined
      return () => isIdle && !wasUsed.some((check) => check())
    })
  }

  async #untilStopped(signal: AbortSignal): Promise<void> {
    const { clock } = this.#components
    using limit = deadline(clock, REPLICA_TIMEOUT_MS, 'catching up with the log', signal)
    await this.#components.waitForIndex(this.#request.index, limit)
    const endMs = clock.monotonicMs() + RELEASE_TIMEOUT_MS
    while ((await this.#activeVolume()) !== undefined && clock.monotonicMs() < endMs)
      await delay(clock, RELEASE_POLL_MS, signal)
    await this.#assertStopped()
  }

  async #scan(step: Step & { type: 'scan' }, context: StepContext): Promise<Message<'scanResult'>> {
    const { isFinal, takenMs = Math.floor(this.#components.clock.wallMs()) } = step
    const { signal, progress } = context
    const onRead = (bytes: number): void => void (progress.doneBytes += bytes)
    const scanAll = async (setsAside: boolean): Promise<void> => {
      // Nothing had to be sent since the last pass, so that pass is as good as a new one.
      if (isFinal && this.#isHeld && this.#hasStayedIdle()) return
      for (const [index, outgoing] of this.#outgoing.entries()) {
        // Further rounds only shorten the pause, and an unused volume has none.
        if (!isFinal && outgoing.seemsUnchanged && this.#hasStayedIdle()) continue
        const held = step.held?.[index] ?? undefined
        await outgoing.scan({ signal, onRead, isUrgent: isFinal }, { setsAside, held })
      }
    }
    this.#packs = []
    let pausedMs = 0
    if (!isFinal) await scanAll(false)
    else if (this.#request.containers === 'pause') {
      if (!this.#hasStayedIdle())
        for (const outgoing of this.#outgoing) await outgoing.prepareClones()
      pausedMs = await this.#whilePaused(() => scanAll(true), takenMs, signal)
      for (const outgoing of this.#outgoing) await outgoing.readClones({ signal, onRead })
    } else await this.#whileStopped(() => scanAll(false), takenMs)
    const summaries: VolumeSummary[] = []
    for (const outgoing of this.#outgoing) summaries.push(await outgoing.publish())
    this.#isHeld = this.#outgoing.every(({ manifest }) => manifest === undefined)
    return {
      manifests: summaries.map(({ manifest }) => manifest),
      snapshots: this.#outgoing.map(({ version }) => version.snapshot ?? null),
      sizeBytes: totalBytes(summaries),
      skippedFiles: summaries.reduce((sum, { skippedFiles }) => sum + skippedFiles, 0),
      pausedMs: Math.ceil(pausedMs),
    }
  }

  /** Returns how long containers were paused. */
  async #whilePaused(
    scan: () => Promise<void>,
    takenMs: number,
    signal: AbortSignal,
  ): Promise<number> {
    const { clock, pauses, volumes } = this.#components
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#exclusively(async () => {
          const open = await volumes.activeVolumes()
          const startMs = clock.monotonicMs()
          const count = await pauses.whilePaused(this.#request.volumes, scan)
          const pausedMs = count === 0 ? 0 : clock.monotonicMs() - startMs
          await this.#seal(takenMs, open)
          return pausedMs
        })
      } catch (error) {
        // This node's own UNAVAILABLE means that it cannot pause, which no retry would change.
        if (isSwarmError(error, 'UNAVAILABLE')) {
          throw preconditionError(`${error.message}; stop the container to copy its volume`)
        }
        if (!isSwarmError(error, 'ABORTED') || attempt === PAUSE_ATTEMPTS) throw error
        await delay(clock, PAUSE_RETRY_MS, signal)
      }
    }
  }

  #whileStopped(scan: () => Promise<void>, takenMs: number): Promise<void> {
    const { copies } = this.#components.volumes
    return this.#exclusively(async () => {
      await this.#assertStopped()
      await scan()
      await this.#seal(takenMs, new Set())
      this.#wasUsed = this.#request.volumes.map((name) => copies.watch(name))
    })
  }

  /** `open` lists the volumes that containers had open when the final pass began. */
  async #seal(takenMs: number, open: ReadonlySet<string>): Promise<void> {
    for (const outgoing of this.#outgoing) {
      const { volume, version } = outgoing
      const fingerprint = await outgoing.fingerprint()
      await version.seal({ fingerprint, takenMs, isOpen: open.has(volume.name) })
    }
  }

  /** @throws ABORTED if a volume has been used since the final pass */
  #confirm(marks: boolean): Promise<void> {
    const { clock, volumes } = this.#components
    return this.#exclusively(async () => {
      const used = this.#request.volumes.find((_, index) => this.#wasUsed[index]?.() !== false)
      if (used !== undefined)
        throw new SwarmError('ABORTED', `volume ${used} was used during the move; try again`)
      if (!marks) return
      // A power cut could otherwise keep the marker and lose the container's last writes.
      await syncFileSystems(this.#outgoing.map(({ volume }) => volume.mountpoint))
      const copy = { nodeId: this.toNodeId, copiedAt: wallTimeText(clock.wallMs()) }
      for (const outgoing of this.#outgoing) {
        const { volume, version } = outgoing
        await volumes.copies.mark(volume.name, {
          ...copy,
          fingerprint: await outgoing.fingerprint(),
        })
        await version.leaveBehind(this.toNodeId)
      }
    })
  }

  /** Runs `work` while no container can prepare the volumes, and nothing can replace them. */
  #exclusively<T>(work: () => Promise<T>): Promise<T> {
    const { volumes } = this.#components
    return volumes.exclusively(this.#request.volumes, async () => {
      for (const { volume } of this.#outgoing) {
        await volumes.copies.beforeRead(volume.name)
        if ((await volumes.find(volume.name))?.createdAt === volume.createdAt) continue
        throw new SwarmError('NOT_FOUND', `volume ${volume.name} was removed during the copy`)
      }
      return await work()
    })
  }

  async #activeVolume(): Promise<string | undefined> {
    const active = await this.#components.volumes.activeVolumes()
    return this.#request.volumes.find((name) => active.has(name))
  }

  async #assertStopped(): Promise<void> {
    const name = await this.#activeVolume()
    if (name === undefined) return
    throw preconditionError(`volume ${name} is in use; stop its containers first`)
  }
}
