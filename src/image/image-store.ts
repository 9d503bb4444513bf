/**
 * The image store of one node. It loads images or fetches them from peers, and unpacks, lists and
 * removes them.
 *
 * ```
 *  load ──► archive ──► content store ──► layers (unpacked) ──► tag table
 *  ensure ─► peers ───────┘                                  └─► ReadyImage
 * ```
 *
 * Invariants: every name in the tag table points to content on this node; unreferenced content is
 * garbage-collected, but never while content is being added; data from peers is
 * trusted only if it matches its digest. This file does not depend on how content is fetched
 * (`peer-fetcher.ts`) or stored (`content-store.ts`).
 */
import { mkdir } from 'node:fs/promises'
import type { Requester } from '../identity/requester.ts'
import type { Clock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { EventSink } from '../base/event-log.ts'
import type { Lazy } from '../base/lazy.ts'
import { ReadWriteLock } from '../base/read-write-lock.ts'
import { ContentStore } from './storage/content-store.ts'
import type { Digest } from './oci/digest.ts'
import { ImageEndpoint } from './endpoint/image-endpoint.ts'
import { PendingBlobs } from './endpoint/pending-blobs.ts'
import { ImageCollector } from './gc/image-collector.ts'
import { LocalImageCommands, type CommandComponents } from './image-commands.ts'
import { ImagePreparer } from './image-preparer.ts'
import { loadArchive, type LoadOptions } from './archives/image-loader.ts'
import { LayerStore } from './storage/layer-store.ts'
import { LocalImages, type ImageStorage } from './storage/local-images.ts'
import { NameLookup } from './name-lookup.ts'
import type { ImagePacks } from './packs/interfaces.ts'
import { PeerTransfer } from './peers/peer-transfer.ts'
import { declaredVolumes } from './oci/image-tree.ts'
import { availablePlatforms } from './peers/peer-server.ts'
import { hostPlatform, parsePlatform, type Platform } from './oci/platform.ts'
import type {
  ImagePeers,
  ImagePlatform,
  ImageSummary,
  Images,
  ReadyImage,
  RegistryImages,
  RegistryOptions,
  ResolvedImage,
  TransferOptions,
  FoundSignatures,
  LookupOptions,
  SignatureQuery,
} from './interfaces.ts'
import { PullPolicy } from './pull-policy.ts'
import { publishNames } from './publish-names.ts'
import type { RegistrySettings } from './registry/endpoints.ts'
import { pullImage } from './registry/pull.ts'
import { PullCheck } from './registry/pull-check.ts'
import { pushImage } from './registry/push.ts'
import { Registries } from './registry/registries.ts'
import { lazyTransport, type Fetcher } from './registry/transport/fetcher.ts'
import { Retention, type RequiredReferences } from './gc/retention.ts'
import { NO_PULL_RULES, NO_SWARM_NAMES, OPEN_ACCESS } from './swarm-interfaces.ts'
import type { ImageAccess, SwarmNames, SwarmPullRules } from './swarm-interfaces.ts'
import { ImageEvents } from './image-events.ts'
import type { SignatureFinder } from './signatures/signature-finder.ts'
import { SignatureStore } from './storage/signature-store.ts'
import { TagTable, type Tag } from './storage/tag-table.ts'
import { DEFAULT_UNPACK_LIMITS, type UnpackLimits } from './unpack/layer-unpacker.ts'
import { UnfinishedImages } from './storage/unfinished-images.ts'
import type { BaseComponents } from '../base/components.ts'
import { lazyPacks, lazySignatureFinder } from './lazy-parts.ts'
import { Reclaimer } from '../host/reclaimer.ts'

/**
 * Dependencies of the store. Without `peers`, the store only has the images loaded on this node.
 */
export interface ImageComponents extends BaseComponents {
  readonly peers?: ImagePeers | undefined
  /** If omitted, no events are emitted. */
  readonly events?: EventSink | undefined
  /**
   * Returns the references of the images that must be kept. If omitted, the required images are
   * unknown, so no image is deleted for being unused.
   */
  readonly wanted?: RequiredReferences
  /** The swarm-wide image names. If omitted, names are resolved from this node and its peers. */
  readonly names?: SwarmNames
  /** The swarm's restrictions on automatic pulls. If omitted, there are none. */
  readonly pullRules?: SwarmPullRules
  /** Controls which images other nodes may fetch. If omitted, they may fetch every image. */
  readonly access?: ImageAccess
  /** HTTP client for registries. Defaults to `lazyTransport`. */
  readonly fetch?: Fetcher
  /** If omitted, only images are deleted to make room for an image. */
  readonly diskSpace?: Reclaimer
}

interface ImageOptions {
  /**
   * The directory for `blobs/`, `layers/`, `ingest/` and `images.json`. It is created if missing.
   */
  readonly directory: string
  /** Defaults to this machine's platform. */
  readonly platform?: Platform
  readonly limits?: UnpackLimits
  /** If undefined, the store never contacts a registry. */
  readonly registries?: RegistrySettings | undefined
  /** If true, registries are only contacted for an explicit pull, push or login. */
  readonly isOffline?: boolean | undefined
}

export class ImageStore implements Images, RegistryImages, AsyncDisposable {
  readonly commands: LocalImageCommands
  /** Serves this node's images as a registry. */
  readonly endpoint: ImageEndpoint
  /** Exports and imports the images of bundles. */
  readonly packs: Lazy<ImagePacks>
  readonly pullPolicy: PullPolicy
  readonly fetches: PeerTransfer['fetches'] | undefined
  readonly #log: Logger
  readonly #clock: Clock
  readonly #storage: ImageStorage
  readonly #local: LocalImages
  readonly #names: SwarmNames
  readonly #events: ImageEvents
  readonly #lookup: NameLookup
  readonly #registries: Registries | undefined
  readonly #preparer: ImagePreparer
  readonly #pullCheck: PullCheck
  readonly #signatures: Lazy<SignatureFinder>
  /** Newly added blobs are not referenced yet, so garbage collection must wait for them. */
  readonly #lock = new ReadWriteLock()
  readonly #closing = new AbortController()
  readonly #retention: Retention
  readonly #collector: ImageCollector
  #collectorLoop: Promise<void> = Promise.resolve()

  private constructor(
    components: ImageComponents,
    parts: ImageStorage,
    opened: { readonly pending: PendingBlobs; readonly unfinished: UnfinishedImages },
    { directory, registries, isOffline }: ImageOptions,
  ) {
    const { peers, clock, log, names = NO_SWARM_NAMES, access = OPEN_ACCESS } = components
    this.#log = log
    this.#clock = clock
    this.#storage = parts
    const local = new LocalImages(log, parts)
    this.#local = local
    this.#names = names
    this.#events = new ImageEvents(components.events, local)
    const onSignatures: SignatureFinder['keepFromPeer'] = async (...args) =>
      (await this.#signatures.get()).keepFromPeer(...args)
    const transfer =
      peers && new PeerTransfer({ ...components, peers, access, onSignatures }, parts, directory)
    this.#lookup = new NameLookup({ local, names, fetcher: transfer?.fetcher })
    const { fetch = lazyTransport(clock), pullRules: rules = NO_PULL_RULES } = components
    this.#registries = registries && new Registries({ ...parts, clock, log, fetch }, registries)
    const wanted = requiredWithDigests(components.wanted, this.#lookup)
    const base = { clock, log, events: this.#events, local, peers, random: components.random }
    this.#retention = new Retention({ ...base, tags: parts.tags, wanted, directory })
    const common = { ...base, parts, lock: this.#lock, retention: this.#retention }
    const collector = new ImageCollector({
      ...common,
      access,
      diskSpace: components.diskSpace ?? new Reclaimer(components, directory),
      partialLayers: transfer?.exchange,
      unfinished: opened.unfinished,
      onCollection: () => this.#preparer.clearCache(),
    })
    this.#collector = collector
    this.pullPolicy = new PullPolicy({ tags: parts.tags, rules }, { registries, isOffline })
    this.fetches = transfer?.fetches
    const sources = {
      ...common,
      fetcher: transfer?.fetcher,
      fetches: this.fetches,
      lookup: this.#lookup,
      registries: this.#registries,
      policy: this.pullPolicy,
    }
    this.#preparer = new ImagePreparer({ ...sources, collector })
    this.#pullCheck = new PullCheck(sources, this.#closing.signal)
    this.#signatures = lazySignatureFinder(sources)
    const shared = this.#commandComponents(common, transfer)
    this.commands = new LocalImageCommands(shared)
    const withImages = { ...shared, images: this, signatures: this.#signatures }
    this.packs = lazyPacks({ ...withImages, collector, transfer, directory })
    this.endpoint = new ImageEndpoint({
      ...withImages,
      ...opened,
      random: components.random,
      closing: this.#closing.signal,
      retryIfDiskFull: (work) => this.#retryIfDiskFull(work),
    })
    transfer?.serve(shared, (digest) => this.#retention.onPeerRequest(digest))
  }

  /**
   * Opens the store, cleans up after any crash and starts serving peers.
   * @throws STORAGE_FULL
   */
  static async open(components: ImageComponents, options: ImageOptions): Promise<ImageStore> {
    const { directory, limits = DEFAULT_UNPACK_LIMITS } = options
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const layers = await LayerStore.open(components, { directory, limits })
    const content = await ContentStore.open({ ...components, layers }, { directory })
    const parts: ImageStorage = {
      content,
      layers,
      tags: await TagTable.open(components, directory, async () =>
        (await import('./storage/stored-roots.ts')).findStoredRoots(content),
      ),
      signatures: await SignatureStore.open(directory),
      host: options.platform ?? hostPlatform(),
    }
    const opened = {
      pending: await PendingBlobs.open(parts.content, directory),
      unfinished: await UnfinishedImages.open(components.clock, directory),
    }
    const store = new ImageStore(components, parts, opened, options)
    await store.#collector.collect()
    store.#collector.offerSpace(() => store.#names.publish())
    store.#collectorLoop = store.#collector.runPeriodically(store.#closing.signal, async () => {
      await store.endpoint.uploads.expire()
      // Unpublish the names of images that have expired.
      await store.#names.publish()
      await store.repair()
    })
    return store
  }

  async ensure(reference: string, options: LookupOptions = {}): Promise<ReadyImage> {
    this.#checkOpen()
    return await this.#retryIfDiskFull(() => this.#preparer.ensure(reference, options))
  }

  /**
   * Stores and unpacks an image for any platform, such as the base image of a build. It comes from
   * this node, a peer or a registry, under the same rules as the image of a new service.
   * @returns the digest of the index or manifest
   * @throws the same errors as {@link ensure}
   */
  async obtain(
    reference: string,
    { platform, ...rest }: RegistryOptions & { readonly platform?: string | undefined } = {},
  ): Promise<Digest> {
    this.#checkOpen()
    const host = platform === undefined ? this.#storage.host : parsePlatform(platform)
    const options = { ...rest, host, lookup: 'hub' } as const
    return await this.#retryIfDiskFull(() => this.#preparer.obtain(reference, options))
  }

  async find(reference: string): Promise<ImageSummary | undefined> {
    const found = await this.#local.lookup(reference)
    return found === undefined ? undefined : this.#local.summary(found.digest)
  }

  async resolve(
    reference: string,
    options: LookupOptions = {},
  ): Promise<ResolvedImage | undefined> {
    this.#checkOpen()
    const resolution = await this.#preparer.resolve(reference, options)
    if (resolution === undefined) return undefined
    const { digest, origin, manifest, source } = resolution
    this.#retention.onUse(digest)
    const platforms =
      resolution.platforms ?? availablePlatforms(await this.#local.tree(resolution.digest))
    return { digest, platforms, ...withoutUndefined({ origin, manifest, source }) }
  }

  whyUnobtainable(reference: string, options: LookupOptions = {}): Promise<string | undefined> {
    const query = { reference, lookup: options.lookup }
    return this.#pullCheck.whyUnobtainable(query, this.#withCloseSignal(options.signal))
  }

  async volumes(
    reference: string,
    options: LookupOptions = {},
  ): Promise<readonly string[] | undefined> {
    this.#checkOpen()
    const found = await this.#local.lookup(reference)
    const local = found && declaredVolumes((await this.#local.tree(found.digest)).images)
    return local ?? (await this.#preparer.remoteVolumes(reference, options))
  }

  async signatures(
    reference: string,
    options: SignatureQuery & LookupOptions,
  ): Promise<FoundSignatures> {
    this.#checkOpen()
    const signal = this.#withCloseSignal(options.signal)
    return await (await this.#signatures.get()).find(reference, { ...options, signal })
  }

  async list(): Promise<ImageSummary[]> {
    const summaries: ImageSummary[] = []
    for (const digest of this.#storage.tags.images()) {
      const summary = await this.#local.summary(digest)
      if (summary !== undefined) summaries.push(summary)
    }
    return summaries.toSorted((a, b) => b.createdAt.localeCompare(a.createdAt))
  }

  async *load(
    tar: AsyncIterable<Uint8Array>,
    options: { readonly signal?: AbortSignal; readonly requester?: Requester } = {},
  ): AsyncGenerator<string, void> {
    const settings = this.#namingOptions()
    const signal = this.#withCloseSignal(options.signal)
    try {
      const loader = { ...this.commands.components, collector: this.#collector }
      const { lines, named, digests } = await loadArchive(loader, tar, { signal, ...settings })
      this.#log.info({ lines }, 'images loaded')
      for (const digest of digests) await this.#events.emit('load', digest)
      await this.#collector.dropRedundantBlobs()
      yield* await publishNames(this.#names, named, options.requester)
      yield* lines
    } catch (error) {
      await this.#collector.collect()
      throw error
    }
  }

  async pull(
    reference: string,
    options: Parameters<RegistryImages['pull']>[1],
  ): Promise<readonly string[]> {
    const registries = this.#requireRegistries()
    const signal = this.#withCloseSignal(options.signal)
    const platform = options.platform === undefined ? undefined : parsePlatform(options.platform)
    const found = await registries.find(reference, { ...options, signal })
    const signatures = await this.#signatures.get()
    const parts = { clock: this.#clock, parts: this.#storage, local: this.#local, signatures }
    const settings = { ...this.#namingOptions(), signal, platform, onStep: options.onStep }
    const named = await this.#retryIfDiskFull(() =>
      this.#lock.shared(() =>
        this.#collector.unfinished.during(found.manifest.digest, () =>
          pullImage(parts, reference, found, settings),
        ),
      ),
    )
    this.#log.info({ image: reference, digest: found.manifest.digest }, 'image pulled')
    await this.#events.emitTransfer('pull', reference, found.manifest.digest)
    await this.#collector.dropRedundantBlobs()
    return await publishNames(this.#names, named, options.requester)
  }

  login(address: string, options: RegistryOptions): Promise<string> {
    const signal = this.#withCloseSignal(options.signal)
    return this.#requireRegistries().login(address, { ...options, signal })
  }

  async push(reference: string, options: TransferOptions): Promise<void> {
    const repository = this.#requireRegistries().pushRepository(reference, options.credentials)
    const settings = { ...options, repository, signal: this.#withCloseSignal(options.signal) }
    const parts = { clock: this.#clock, parts: this.#storage, local: this.#local }
    await this.#lock.shared(() => pushImage(parts, reference, settings))
    await this.#events.emitTransfer('push', reference)
  }

  async remove(...args: Parameters<Images['remove']>): ReturnType<Images['remove']> {
    this.#checkOpen()
    return await this.commands.remove(...args)
  }

  /** Stops all operations and leaves the content on disk. A running load stops at its next read. */
  async close(): Promise<void> {
    this.#closing.abort(new SwarmError('SHUTTING_DOWN', 'images: the store is closed'))
    await this.#preparer.close()
    await this.endpoint.uploads.close()
    await this.#storage.layers.close()
    await this.#collectorLoop
    await this.#collector.settled()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  /**
   * Returns the tags that were assigned on this node, excluding those recorded only because an
   * image was fetched under that name.
   */
  assignedTags(): ReadonlyMap<string, Tag> {
    return new Map([...this.#storage.tags.tags()].filter(([, tag]) => !tag.isLearned))
  }

  localRepositories(): ReadonlySet<string> {
    return this.#storage.tags.localRepositories()
  }

  /** Returns the platforms of a local image, or an empty list if the image is damaged. */
  async platformsOf(digest: Digest): Promise<readonly ImagePlatform[]> {
    const tree = await this.#local.maybeTree(digest)
    return tree === undefined ? [] : availablePlatforms(tree)
  }

  /** Fetches the damaged parts of the images in use from peers. It runs after each collection. */
  repair(): Promise<void> {
    return this.#preparer.repair(this.#closing.signal)
  }

  /** Restores the names that were lost with a damaged tag table, if any. */
  restoreNames(known: () => ReadonlyMap<string, Tag>): Promise<void> {
    return this.#storage.tags.restoreNames(known)
  }

  /** Resets the generation of local names so that names on managers take precedence over them. */
  async resetGenerations(names: readonly string[]): Promise<void> {
    await this.#storage.tags.write((table) => {
      const tags = names.flatMap((name): [string, Tag][] => {
        const tag = table.tags().get(name)
        return tag === undefined ? [] : [[name, { ...tag, generation: 0 }]]
      })
      return { setTags: new Map(tags) }
    })
  }

  #commandComponents(
    common: Omit<
      CommandComponents,
      'names' | 'lookup' | 'naming' | 'publish' | 'costs' | 'collect'
    >,
    transfer: PeerTransfer | undefined,
  ): CommandComponents {
    return {
      ...common,
      names: this.#names,
      lookup: this.#lookup,
      naming: () => this.#namingOptions(),
      publish: (...args) => this.#publishTags(...args),
      costs: transfer && ((...args) => transfer.estimateCosts(...args)),
      collect: () => this.#collector.collect(),
    }
  }

  /** A load or a pull publishes its names too, but Docker reports no `tag` event for them. */
  async #publishTags(
    named: ReadonlyMap<string, Digest>,
    requester: Requester | undefined,
  ): Promise<readonly string[]> {
    await this.#events.emitTags(named)
    return await publishNames(this.#names, named, requester)
  }

  /** Returns the callbacks that are needed to assign names to images. */
  #namingOptions(): Omit<LoadOptions, 'signal'> {
    this.#checkOpen()
    return {
      resolveLatest: (name) => this.#lookup.latest(name),
      validateNames: (names) => this.#names.assertCapacity(names),
      onUse: (digest) => this.#retention.onUse(digest),
    }
  }

  #withCloseSignal(signal: AbortSignal | undefined): AbortSignal {
    return AbortSignal.any([this.#closing.signal, ...(signal === undefined ? [] : [signal])])
  }

  #retryIfDiskFull<T>(work: () => Promise<T>): Promise<T> {
    return this.#collector.retryIfFull(work, this.#closing.signal)
  }

  #requireRegistries(): Registries {
    this.#checkOpen()
    if (this.#registries !== undefined) return this.#registries
    throw new SwarmError('UNIMPLEMENTED', 'images: registry access is not enabled for this store')
  }

  #checkOpen(): void {
    if (this.#closing.signal.aborted)
      throw new SwarmError('SHUTTING_DOWN', 'images: the store is closed')
  }
}

/** Extends the required references with the digests of the managers' images. */
function requiredWithDigests(
  wanted: RequiredReferences | undefined,
  lookup: NameLookup,
): RequiredReferences {
  return async () => {
    const references = await wanted?.()
    return references && lookup.withDigests(references)
  }
}
