/** The destination's session of a copy. */
import { at } from '../../base/assert.ts'
import { wallTimeText } from '../../base/clock.ts'
import { SwarmError, isDiskFullError } from '../../base/errors.ts'
import { FULL_BYTES } from '../../host/disk-space.ts'
import { syncFileSystems } from '../../host/files/durable-directory.ts'
import type { Digest } from '../../image/oci/digest.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { PACK_METHOD, type Snapshot } from './methods.ts'
import type { IncomingLocks } from './incoming-locks.ts'
import { IncomingVolume, type CopyHistory, type IncomingComponents } from './incoming-volume.ts'
import { install, type Installation } from '../../volumes/scanning/install-journal.ts'
import type { Message, ReceiveStep, Step, StepContext } from './messages.ts'
import type { PlannedPack } from './planned-pack.ts'
import { ampleBytes, assertSpace, leastBytes } from './space-estimates.ts'

/** Allows the source to read a pack of small files from a slow memory card. */
const PACK_TIMEOUT_MS = 120_000
/** Leaves room for the source's volumes to be larger, and for the chunks that are received. */
const GROWTH_FACTOR = 1.5

export interface ReceiverComponents extends IncomingComponents {
  readonly mesh: Pick<Mesh, 'request'>
  readonly locks: IncomingLocks
}

type ReceiveRequest = ReceiveStep & { readonly history: CopyHistory | undefined }

type WantedPack = readonly [IncomingVolume, PlannedPack]

export class CopyReceiver implements AsyncDisposable {
  readonly #components: ReceiverComponents
  readonly #id: string
  readonly #request: ReceiveRequest
  readonly #resources = new AsyncDisposableStack()
  readonly #incoming: IncomingVolume[] = []
  #nextStep: Step['type'] | undefined = 'receive'
  #isFirstFetch = true
  #sentBytes = 0
  #onBytes: ((bytes: number) => void) | undefined

  constructor(components: ReceiverComponents, id: string, request: ReceiveRequest) {
    this.#components = components
    this.#id = id
    this.#request = request
  }

  async run(step: Step, context: StepContext): Promise<unknown> {
    if (step.type !== this.#nextStep)
      throw new SwarmError('INVALID_ARGUMENT', `copy: step "${step.type}" is out of order`)
    this.#nextStep = undefined
    const [result, next] = await this.#run(step, context).catch(async (error: unknown) => {
      if (isDiskFullError(error) && step.type !== 'install') await this.#onFull(context.signal)
      throw error
    })
    this.#nextStep = next
    return result
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#resources.disposeAsync()
  }

  /** Returns the step's result, and the step that may follow it. */
  async #run(step: Step, context: StepContext): Promise<[unknown, Step['type']?]> {
    if (step.type === 'receive') return [await this.#open(context.signal), 'index']
    if (step.type === 'index') return [await this.#index(context), 'fetch']
    if (step.type === 'fetch')
      return [await this.#fetch(step, context), step.isFinal ? 'build' : 'fetch']
    if (step.type === 'build') return [await this.#build(context), 'install']
    return [await this.#install(step.type === 'install' ? step.snapshots : [], context.signal)]
  }

  /** The first estimate is a lower bound, so this makes room for the next attempt. */
  async #onFull(signal: AbortSignal): Promise<void> {
    let bytes = FULL_BYTES
    for (const incoming of this.#incoming) {
      await incoming.removeStaged()
      bytes += await ampleBytes(incoming, signal)
    }
    await this.#components.diskSpace.reclaim(bytes, { signal })
    await this.#removeKeptFor(bytes, signal)
  }

  async #removeKeptFor(bytes: number, signal: AbortSignal): Promise<void> {
    const dataBytes = this.#incoming.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
    const followsTakeover = this.#incoming.some((incoming) => incoming.followsTakeover)
    await this.#request.history?.reclaim({ bytes, dataBytes, followsTakeover }, signal)
  }

  async #open(signal: AbortSignal): Promise<Message<'receiveResult'>> {
    const { volumes: names } = this.#request
    for (const name of names.toSorted())
      this.#resources.use(await this.#components.locks.acquire(name, signal))
    const onBytes = (bytes: number): void => {
      this.#sentBytes += bytes
      this.#onBytes?.(bytes)
    }
    for (const [index, name] of names.entries()) {
      const announced = this.#request.versions?.[index] ?? undefined
      const options = { ...this.#request, announced, onBytes }
      const incoming = new IncomingVolume(this.#components, name, options)
      this.#incoming.push(this.#resources.use(incoming))
      await incoming.open(signal)
    }
    // A volume that is set aside needs its manifest, even if it is unchanged.
    const mayKeepAll = this.#keepsPartOfBranch()
    return {
      held: this.#incoming.map(({ heldManifest }) => (mayKeepAll ? null : (heldManifest ?? null))),
    }
  }

  async #index(context: StepContext): Promise<null> {
    for (const incoming of this.#incoming) await incoming.index(context)
    if (this.#keepsPartOfBranch()) await this.#keepAllIfTheyFit(context.signal)
    for (const incoming of this.#incoming) await incoming.probeReflinks()
    return null
  }

  #keepsPartOfBranch(): boolean {
    const kept = this.#incoming.filter(({ isKept }) => isKept).length
    return this.#request.history !== undefined && kept > 0 && this.#incoming.length > 1
  }

  /**
   * A pair's volumes belong together, like a database and its log. But a standby without any copy
   * would be worse than one that keeps only the volumes with writes of their own.
   */
  async #keepAllIfTheyFit(signal: AbortSignal): Promise<void> {
    let bytes = 0
    for (const each of this.#incoming) bytes += (await each.existingBytes(signal)) * GROWTH_FACTOR
    if (bytes > (await this.#components.diskSpace.reclaim(bytes, { signal }))) return
    for (const incoming of this.#incoming) incoming.keep()
  }

  async #fetch(
    { manifests, isFinal }: { readonly manifests: readonly Digest[]; readonly isFinal: boolean },
    context: StepContext,
  ): Promise<Message<'fetchResult'>> {
    const { signal, progress } = context
    const packs: WantedPack[] = []
    for (const [index, incoming] of this.#incoming.entries()) {
      const digest = manifests[index]
      if (digest === undefined) throw new SwarmError('INVALID_ARGUMENT', 'a volume is missing')
      await incoming.fetchManifest(digest, signal)
      if (isFinal) incoming.checkFinalManifest()
      for (const pack of await incoming.missingPacks()) packs.push([incoming, pack])
      // A later manifest may rely on any chunk of an earlier one from the same attempt.
      if (this.#isFirstFetch) await incoming.dropUnneeded()
    }
    this.#isFirstFetch = false
    const chunkBytes = packs.reduce((sum, [, { sizeBytes }]) => sum + sizeBytes, 0)
    let neededBytes = 0
    for (const incoming of this.#incoming) neededBytes += await leastBytes(incoming, signal)
    await this.#removeKeptFor(neededBytes, signal)
    await assertSpace(this.#components.diskSpace, neededBytes, signal)
    progress.totalBytes = chunkBytes
    await this.#fetchPacks(packs, context)
    if (isFinal && packs.length > 0) await this.#assertComplete()
    return { chunkBytes, sentBytes: this.#sentBytes }
  }

  /** Lets the source assemble the next pack during each download, if it can. */
  async #fetchPacks(packs: readonly WantedPack[], context: StepContext): Promise<void> {
    const { signal } = context
    let requested: Digest | null | undefined
    for (const [index, pack] of packs.entries()) {
      const digest = requested === undefined ? await this.#requestPack(pack, signal) : requested
      const next = this.#request.keepsLastPack === true ? packs[index + 1] : undefined
      const [download, request] = await Promise.allSettled([
        this.#download(pack, digest, context),
        next && this.#requestPack(next, signal),
      ])
      if (download.status === 'rejected') throw download.reason
      if (request.status === 'rejected') throw request.reason
      requested = request.value
    }
  }

  #requestPack([{ name }, pack]: WantedPack, signal: AbortSignal): Promise<Digest | null> {
    const request = { id: this.#id, volume: name, parts: pack.parts() }
    const options = { signal, timeoutMs: PACK_TIMEOUT_MS }
    return this.#components.mesh.request(this.#request.fromNodeId, PACK_METHOD, request, options)
  }

  async #download(
    [incoming, { sizeBytes }]: WantedPack,
    digest: Digest | null,
    { signal, progress }: StepContext,
  ): Promise<void> {
    const endBytes = progress.doneBytes + sizeBytes
    this.#onBytes = (bytes) => {
      progress.doneBytes = Math.min(endBytes, progress.doneBytes + bytes)
    }
    if (digest !== null) await incoming.fetchPack(digest, signal)
    progress.doneBytes = endBytes
  }

  async #assertComplete(): Promise<void> {
    for (const incoming of this.#incoming) {
      if ((await incoming.missingPacks()).length === 0) continue
      const message = `volume ${incoming.name} changed on the source during the copy; try again`
      throw new SwarmError('ABORTED', message)
    }
  }

  async #build(context: StepContext): Promise<null> {
    const changed = this.#incoming.filter(({ isUpToDate }) => !isUpToDate)
    const sizeBytes = changed.reduce((sum, incoming) => sum + incoming.sizeBytes, 0)
    context.progress.totalBytes = Math.min(sizeBytes, Number.MAX_SAFE_INTEGER)
    for (const incoming of changed) await incoming.build(context)
    for (const incoming of this.#incoming) {
      if (await incoming.maybeSync()) continue
      await syncFileSystems([this.#components.volumes.copies.root])
      break
    }
    return null
  }

  #install(
    snapshots: readonly (Snapshot | null)[] | undefined,
    signal: AbortSignal,
  ): Promise<Message<'installResult'>> {
    const { clock, volumes } = this.#components
    return volumes.exclusively(this.#request.volumes, async () => {
      for (const [index, incoming] of this.#incoming.entries())
        await incoming.accept(snapshots?.[index] ?? undefined, signal)
      signal.throwIfAborted()
      const copy = { nodeId: this.#request.fromNodeId, copiedAt: wallTimeText(clock.wallMs()) }
      const installations: Installation[] = []
      for (const incoming of this.#incoming)
        if (!incoming.isUpToDate) installations.push(await incoming.installation(copy))
      const scan = (name: string): Promise<string> =>
        at(this.#incoming, this.#request.volumes.indexOf(name)).scanInstalled()
      if (installations.length > 0) await install(volumes.copies, installations, scan)
      for (const incoming of this.#incoming) await incoming.finish(copy)
      const keptAs = installations.flatMap(({ kept }) => kept?.name ?? [])
      for (const name of keptAs) await volumes.identities.read(name)
      return { keptAs }
    })
  }
}
