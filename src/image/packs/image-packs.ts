/**
 * Exports and imports packs. An import stores the documents, then the layers, and assigns the names
 * last, so a failure changes nothing visible. What it has stored by then is kept like an unfinished
 * download, and the next attempt continues from there.
 */
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { nameImages, unpackImage } from '../archives/image-loader.ts'
import { readFrames } from '../chunks/transfer/frame.ts'
import type { ImageCollector } from '../gc/image-collector.ts'
import { SIGNATURES_MAX, signaturesOf } from '../oci/cosign-signature.ts'
import type { Digest } from '../oci/digest.ts'
import type { PeerTransfer } from '../peers/peer-transfer.ts'
import { publishNames } from '../publish-names.ts'
import { DiskReserve } from '../storage/disk-reserve.ts'
import { catalogueSchema, decodeMessage, invalidPack, splitMessage, toBase64 } from './catalogue.ts'
import type { Catalogue, Identity } from './catalogue.ts'
import { EntryReceiver } from './entry-receiver.ts'
import { hasManifests, planImport, type ImportPlan, type PlanComponents } from './import-plan.ts'
import { exportPack, prepareImage, type ExportComponents } from './pack-export.ts'
import { assertEnd, framesOfEntry } from './pack-frames.ts'
import type { ImagePacks, ImportOptions, PackPlan, PreparedImage } from './interfaces.ts'

/** Imports run one at a time, so one whose client has silently gone must end. */
const UPLOAD_STALL_MS = 60_000

type Bytes = AsyncIterable<Uint8Array>

export interface PackComponents extends ExportComponents {
  readonly collector: ImageCollector
  /** Undefined if there are no peers. */
  readonly transfer: PeerTransfer | undefined
  readonly directory: string
}

export class LocalImagePacks implements ImagePacks {
  readonly #components: PackComponents & PlanComponents
  readonly #imports = new SerialQueue()

  constructor(components: PackComponents) {
    const { parts, transfer, directory } = components
    const reserve = new DiskReserve(directory)
    this.#components = {
      ...components,
      reserve,
      receiver: new EntryReceiver(parts, reserve, `${directory}/arriving`),
      isOnPeer: async (digest, signal) => (await transfer?.isOnPeer(digest, signal)) === true,
    }
  }

  prepare(...args: Parameters<ImagePacks['prepare']>): Promise<PreparedImage> {
    return prepareImage(this.#components, ...args)
  }

  export(request: Bytes): Promise<Bytes> {
    return exportPack(this.#components, request)
  }

  async check(body: Bytes, options: ImportOptions): Promise<PackPlan> {
    const catalogue = await decodeMessage(catalogueSchema, (await splitMessage(body)).message)
    const plan = await this.#components.collector.retryIfFull(
      () => this.#serially(() => planImport(this.#components, catalogue, options)),
      options.signal,
    )
    // No import follows if the images are here already.
    if (options.source !== undefined)
      await this.#components.retention.onImport(plan.images.map(({ digest }) => digest))
    return {
      images: plan.images.map(({ reference, digest, isCurrent }) => ({
        reference,
        digest,
        isCurrent,
      })),
      sizeBytes: plan.sizeBytes,
      wanted: catalogue.entries.map((entry) =>
        toBase64(plan.wanted.get(entry)?.bytes ?? Buffer.of()),
      ),
    }
  }

  async import(
    pack: Bytes,
    options: Parameters<ImagePacks['import']>[1],
  ): Promise<readonly string[]> {
    const { log, events, names, collector } = this.#components
    const { message, rest } = await splitMessage(this.#withStallTimeout(pack))
    const catalogue = await decodeMessage(catalogueSchema, message)
    const { named, digests } = await this.#serially(async () => {
      const plan = await planImport(this.#components, catalogue, options)
      const roots = plan.images.filter(({ isCurrent }) => !isCurrent).map(({ digest }) => digest)
      const store = (): Promise<void> => this.#store(catalogue, plan, rest, options.signal)
      await this.#whileUnfinished(roots, store)
      return await this.#assignNames(plan, options)
    })
    if (digests.size === 0) return []
    log.info({ images: [...digests], names: [...named.keys()] }, 'images imported')
    for (const digest of digests) await events.emit('load', digest)
    await collector.dropRedundantBlobs()
    return await publishNames(names, named, options.requester)
  }

  /** Runs `work` after the earlier imports, while garbage collection is held off. */
  #serially<T>(work: () => Promise<T>): Promise<T> {
    return this.#imports.run(() => this.#components.lock.shared(work))
  }

  #whileUnfinished([root, ...others]: readonly Digest[], work: () => Promise<void>): Promise<void> {
    if (root === undefined) return work()
    const { unfinished } = this.#components.collector
    return unfinished.during(root, () => this.#whileUnfinished(others, work))
  }

  async #store(
    { entries, signatures }: Catalogue,
    plan: ImportPlan,
    body: Bytes,
    signal: AbortSignal,
  ): Promise<void> {
    const { parts, local, receiver } = this.#components
    try {
      for (const [digest, bytes] of plan.documents) {
        if (!parts.content.has(digest)) await parts.content.add(bytes)
      }
      for (const identity of plan.fetches.values()) await this.#fetch(identity, signal)
      const frames = readFrames(body)
      for (const entry of entries) {
        const group = framesOfEntry(frames)
        if (plan.wanted.has(entry)) await receiver.receive(entry, group, signal)
        else for await (const frame of group) void frame
      }
      await assertEnd(frames)
    } finally {
      local.clearCache()
    }
    for (const image of plan.images) {
      const tree = await local.tree(image.digest)
      if (!hasManifests(tree, image)) throw invalidPack(`image "${image.reference}" is incomplete`)
      const chosen = tree.images.filter(({ digest }) => image.manifests.includes(digest))
      // Unpacking verifies that each blob has the diff ID that the config claims.
      for (const variant of chosen) await unpackImage(parts, variant, { signal })
    }
    for (const { digest, values } of signatures) {
      const valid = signaturesOf(digest, values.slice(-SIGNATURES_MAX))
      await parts.signatures.add(digest, valid, 'direct')
    }
  }

  async #fetch({ kind, digest, sizeBytes }: Identity, signal: AbortSignal): Promise<void> {
    const fetcher = this.#components.transfer?.fetcher
    if (kind === 'layer' && (await fetcher?.fetchLayer(digest, signal)) === true) return
    await fetcher?.fetchBlob(digest, sizeBytes, signal)
  }

  async #assignNames(
    { images }: ImportPlan,
    { source }: ImportOptions,
  ): ReturnType<typeof nameImages> {
    const { parts, local, naming, retention } = this.#components
    const options = { ...naming(), source }
    if (source !== undefined) await retention.onImport(images.map(({ digest }) => digest))
    for (const { digest } of images) options.onUse(digest)
    const changed = images
      .filter(({ isCurrent }) => !isCurrent)
      .map(({ tree, name }) => ({ tree, tags: name === undefined ? [] : [name] }))
    if (changed.length === 0) return { lines: [], named: new Map(), digests: new Set() }
    return await nameImages(parts, local, changed, options)
  }

  async *#withStallTimeout(source: Bytes): AsyncGenerator<Uint8Array, void> {
    const iterator = source[Symbol.asyncIterator]()
    for (;;) {
      using limit = deadline(this.#components.clock, UPLOAD_STALL_MS, 'bundle upload')
      const next = await rejectOnAbort(limit.signal, iterator.next())
      if (next.done === true) return
      yield next.value
    }
  }
}
