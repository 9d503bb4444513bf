/**
 * The images of one node: loaded here or fetched from peers, unpacked, listed, removed.
 *
 * ```
 *  load ──► archive ──► content store ──► layers (unpacked) ──► tag table
 *  ensure ─► peers ───────┘                                  └─► ReadyImage
 * ```
 *
 * Invariants: every name in the table leads to content on this node; content that no image reaches
 * is collected, but never while something is being brought in (`CollectionLock`); bytes from peers
 * are trusted only as far as their digest matches. Where bytes come from (`peer-fetcher.ts`) and
 * how they are stored (`content-store.ts`) can change without touching this file.
 */
import { mkdir } from 'node:fs/promises'
import type { Requester } from '../identity/requester.ts'
import type { Clock } from '../base/clock.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import { CollectionLock } from './gc/collection-lock.ts'
import { ContentStore } from './storage/content-store.ts'
import type { Digest } from './oci/digest.ts'
import { ImageEndpoint } from './endpoint/image-endpoint.ts'
import { WaitingBlobs } from './endpoint/waiting-blobs.ts'
import { ImageCollector } from './gc/image-collector.ts'
import { LocalImageCommands } from './image-commands.ts'
import type { CommandParts } from './image-commands.ts'
import { notFound } from './image-fetch.ts'
import { loadArchive, unpackImage } from './archives/image-loader.ts'
import type { LoadOptions } from './archives/image-loader.ts'
import { imageForHost, noPlatform } from './oci/image-tree.ts'
import type { PlatformImage } from './oci/image-tree.ts'
import { LayerStore } from './storage/layer-store.ts'
import { LocalImages } from './storage/local-images.ts'
import type { ImageParts } from './storage/local-images.ts'
import { NameLookup } from './name-lookup.ts'
import type { PeerFetcher } from './peers/peer-fetcher.ts'
import { PeerSide } from './peers/peer-side.ts'
import { availablePlatforms } from './peers/peer-server.ts'
import { hostPlatform, parsePlatform } from './oci/platform.ts'
import type { Platform } from './oci/platform.ts'
import type { ImagePeers, ImagePlatform, ImageSummary, Images, ReadyImage } from './ports.ts'
import type { RegistryImages, RegistryOptions, ResolvedImage, TransferOptions } from './ports.ts'
import { publishNames } from './publish-names.ts'
import { canonicalTag, maybeReference } from './oci/reference.ts'
import type { RegistrySettings } from './registry/endpoints.ts'
import { pullImage } from './registry/pull.ts'
import { pushImage } from './registry/push.ts'
import { Registries } from './registry/registries.ts'
import type { Fetcher } from './registry/registry-client.ts'
import { ServiceImages } from './registry/service-images.ts'
import type { ServiceFetch } from './registry/service-images.ts'
import { Retention } from './gc/retention.ts'
import type { WantedImages } from './gc/retention.ts'
import { SharedWork } from './single-flight.ts'
import { NO_SWARM_NAMES, OPEN_ACCESS } from './swarm-ports.ts'
import type { ImageAccess, SwarmNames } from './swarm-ports.ts'
import { TagTable } from './storage/tag-table.ts'
import type { Tag, Target } from './storage/tag-table.ts'
import { DEFAULT_UNPACK_LIMITS } from './unpack/layer-unpacker.ts'
import type { UnpackLimits } from './unpack/layer-unpacker.ts'
import { UnfinishedImages } from './storage/unfinished-images.ts'

/** What the store is built from. Without `peers` it only knows images that were loaded here. */
export interface ImageComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly random: Random
  readonly peers?: ImagePeers | undefined
  /** Default: unknown, so nothing is deleted for being unwanted. */
  readonly wanted?: WantedImages
  /** Default: names mean what they mean here and on peers. */
  readonly names?: SwarmNames
  /** Default: other nodes may fetch everything. */
  readonly access?: ImageAccess
  /** Asks registries. Default: Node's. */
  readonly fetch?: Fetcher
}

/** Plain options. */
interface ImageOptions {
  /** Holds `blobs/`, `layers/`, `ingest/`, `images.json`; made if missing. */
  readonly directory: string
  /** This machine's platform unless given. */
  readonly platform?: Platform
  readonly limits?: UnpackLimits
  /** Absent: no registry is ever asked. */
  readonly registries?: RegistrySettings | undefined
}

/** For whom an image is fetched, and for how long. */
type ImageAsker = Pick<ServiceFetch, 'signal' | 'credentials'>

/** Implements {@link Images}. */
export class ImageStore implements Images, RegistryImages, AsyncDisposable {
  readonly commands: LocalImageCommands
  /** This node as a registry. */
  readonly endpoint: ImageEndpoint
  readonly #log: Logger
  readonly #clock: Clock
  readonly #parts: ImageParts
  readonly #local: LocalImages
  readonly #fetcher: PeerFetcher | undefined
  readonly #names: SwarmNames
  readonly #lookup: NameLookup
  readonly #registries: Registries | undefined
  readonly #services: ServiceImages
  readonly #lock = new CollectionLock()
  readonly #work = new SharedWork<ReadyImage>()
  /** Images that are ready; emptied by every collection. */
  readonly #ready = new Map<Digest, ReadyImage>()
  readonly #closing = new AbortController()
  readonly #retention: Retention
  readonly #collector: ImageCollector
  #collecting: Promise<void> = Promise.resolve()

  private constructor(
    components: ImageComponents,
    parts: ImageParts,
    opened: { readonly waiting: WaitingBlobs; readonly unfinished: UnfinishedImages },
    options: ImageOptions,
  ) {
    const { peers, clock, log, names = NO_SWARM_NAMES, access = OPEN_ACCESS } = components
    this.#log = log
    this.#clock = clock
    this.#parts = parts
    const local = new LocalImages(log, parts)
    this.#local = local
    this.#names = names
    const { directory, registries } = options
    const side = peers && new PeerSide({ ...components, peers, access }, parts, directory)
    this.#fetcher = side?.fetcher
    this.#lookup = new NameLookup({ local, names, fetcher: this.#fetcher })
    const { fetch = globalThis.fetch } = components
    this.#registries = registries && new Registries({ clock, log, fetch }, registries)
    this.#services = new ServiceImages({
      ...components,
      peers,
      fetcher: this.#fetcher,
      lookup: this.#lookup,
      registries: this.#registries,
    })
    const wanted = async (): ReturnType<WantedImages> => {
      const references = await components.wanted?.()
      return references && this.#lookup.withDigests(references)
    }
    const { tags } = parts
    this.#retention = new Retention({ clock, log, tags, local, wanted, directory })
    const common = { clock, log, parts, local, lock: this.#lock, retention: this.#retention }
    this.#collector = new ImageCollector({
      ...common,
      access,
      arriving: side?.exchange,
      unfinished: opened.unfinished,
      onCollection: () => this.#ready.clear(),
    })
    const shared: CommandParts = {
      ...common,
      names,
      lookup: this.#lookup,
      naming: () => this.#naming(),
      publish: (named, asker) => publishNames(names, named, asker),
      costs: side && ((...asked) => side.costs(...asked)),
      collect: () => this.#collector.collect(),
    }
    this.commands = new LocalImageCommands(shared)
    this.endpoint = new ImageEndpoint({
      ...shared,
      ...opened,
      random: components.random,
      images: this,
      closing: this.#closing.signal,
      withRoom: (work) => this.#withRoom(work),
    })
    side?.serve({ local, lookup: this.#lookup }, (digest) => this.#retention.onQuestion(digest))
  }

  /**
   * Opens the store, deletes what a crash left behind, and answers peers from then on.
   * @throws STORAGE_CORRUPT, STORAGE_FULL
   */
  static async open(components: ImageComponents, options: ImageOptions): Promise<ImageStore> {
    const { directory, limits = DEFAULT_UNPACK_LIMITS } = options
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const layers = await LayerStore.open(components, { directory, limits })
    const parts: ImageParts = {
      content: await ContentStore.open({ ...components, layers }, { directory }),
      layers,
      tags: await TagTable.open(directory),
      host: options.platform ?? hostPlatform(),
    }
    const opened = {
      waiting: await WaitingBlobs.open(parts.content, directory),
      unfinished: await UnfinishedImages.open(components.clock, directory),
    }
    const store = new ImageStore(components, parts, opened, options)
    await store.#collector.collect()
    store.#collecting = store.#collector.nowAndThen(store.#closing.signal, async () => {
      await store.endpoint.uploads.expire()
      // What was given up for want of room is no manager's any more.
      await store.#names.publish()
    })
    return store
  }

  async ensure(reference: string, options: RegistryOptions = {}): Promise<ReadyImage> {
    this.#checkOpen()
    const { credentials } = options
    const target = await this.#services.target(reference, options)
    this.#retention.onUse(target.digest)
    const ready = this.#ready.get(target.digest)
    if (ready !== undefined) return ready
    const prepare = (signal: AbortSignal): Promise<ReadyImage> =>
      this.#lock.shared(() => this.#prepare(reference, target, { signal, credentials }))
    const run = (): Promise<ReadyImage> => this.#once(target.digest, prepare, options)
    return await this.#withRoom(run)
  }

  /** Does work for all who ask; who has an account tries it where another's was refused. */
  async #once(
    digest: Digest,
    prepare: (signal: AbortSignal) => Promise<ReadyImage>,
    { signal, credentials }: RegistryOptions,
  ): Promise<ReadyImage> {
    for (;;) {
      let isOwn = credentials === undefined
      const work = (shared: AbortSignal): Promise<ReadyImage> => {
        isOwn = true
        return prepare(shared)
      }
      try {
        return await this.#work.run(`image ${digest}`, work, signal)
      } catch (error) {
        if (isOwn || !isSwarmError(error, 'PERMISSION_DENIED')) throw error
      }
    }
  }

  async find(reference: string): Promise<ImageSummary | undefined> {
    const found = await this.#local.lookup(reference)
    return found === undefined ? undefined : this.#local.summary(found.digest)
  }

  async resolve(
    reference: string,
    options: RegistryOptions = {},
  ): Promise<ResolvedImage | undefined> {
    this.#checkOpen()
    const meaning = await this.#services.meaning(reference, options)
    if (meaning === undefined) return undefined
    const { digest, origin, manifest } = meaning
    this.#retention.onUse(digest)
    const platforms =
      meaning.platforms ?? availablePlatforms(await this.#local.tree(meaning.digest))
    return { digest, platforms, ...(origin && { origin }), ...(manifest && { manifest }) }
  }

  async list(): Promise<ImageSummary[]> {
    const summaries: ImageSummary[] = []
    for (const digest of this.#parts.tags.images()) {
      const summary = await this.#local.summary(digest)
      if (summary !== undefined) summaries.push(summary)
    }
    return summaries.toSorted((a, b) => b.createdAt.localeCompare(a.createdAt))
  }

  async *load(
    tar: AsyncIterable<Uint8Array>,
    options: { readonly signal?: AbortSignal; readonly asker?: Requester } = {},
  ): AsyncGenerator<string, void> {
    const how = this.#naming()
    const signal = this.#untilClosed(options.signal)
    try {
      const { lines, named } = await this.#lock.shared(() =>
        loadArchive(this.#parts, this.#local, tar, { signal, ...how }),
      )
      this.#log.info({ lines }, 'images loaded')
      await this.#collector.shedBlobs()
      yield* await publishNames(this.#names, named, options.asker)
      yield* lines
    } catch (error) {
      await this.#collector.collect({ isDiskFull: isSwarmError(error, 'STORAGE_FULL') })
      throw error
    }
  }

  async pull(
    reference: string,
    options: Parameters<RegistryImages['pull']>[1],
  ): Promise<readonly string[]> {
    const registries = this.#openRegistries()
    const signal = this.#untilClosed(options.signal)
    const platform = options.platform === undefined ? undefined : parsePlatform(options.platform)
    const found = await registries.find(reference, { ...options, signal })
    const parts = { clock: this.#clock, log: this.#log, parts: this.#parts, local: this.#local }
    const how = { ...this.#naming(), signal, platform, onStep: options.onStep }
    const named = await this.#withRoom(() =>
      this.#lock.shared(() => pullImage(parts, reference, found, how)),
    )
    this.#log.info({ image: reference, digest: found.manifest.digest }, 'image pulled')
    await this.#collector.shedBlobs()
    return await publishNames(this.#names, named, options.asker)
  }

  login(address: string, options: RegistryOptions): Promise<void> {
    const signal = this.#untilClosed(options.signal)
    return this.#openRegistries().login(address, { ...options, signal })
  }

  async push(reference: string, options: TransferOptions): Promise<void> {
    const repository = this.#openRegistries().target(reference, options.credentials)
    const how = { ...options, repository, signal: this.#untilClosed(options.signal) }
    const parts = { clock: this.#clock, parts: this.#parts, local: this.#local }
    await this.#lock.shared(() => pushImage(parts, reference, how))
  }

  async remove(...given: Parameters<Images['remove']>): ReturnType<Images['remove']> {
    this.#checkOpen()
    return await this.commands.remove(...given)
  }

  /** Stops all work; a running load ends at its next bytes. Content stays. */
  async close(): Promise<void> {
    this.#closing.abort(new SwarmError('SHUTTING_DOWN', 'images: the store is closed'))
    await this.#work.close()
    await this.endpoint.uploads.close()
    await this.#parts.layers.close()
    await this.#collecting
    await this.#collector.settled()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  /** Images by the names that were given to them here. */
  given(): ReadonlyMap<string, Tag> {
    return new Map([...this.#parts.tags.tags()].filter(([, tag]) => !tag.isLearned))
  }

  /** What an image that is here runs on; nothing when it is damaged. */
  async platformsOf(digest: Digest): Promise<readonly ImagePlatform[]> {
    const tree = await this.#local.maybeTree(digest)
    return tree === undefined ? [] : availablePlatforms(tree)
  }

  /** Names that were given here no longer count as newer than what any manager has. */
  async giveWay(names: readonly string[]): Promise<void> {
    await this.#parts.tags.write((table) => {
      const tags = names.flatMap((name): [string, Tag][] => {
        const tag = table.tags().get(name)
        return tag === undefined ? [] : [[name, { ...tag, generation: 0 }]]
      })
      return { setTags: new Map(tags) }
    })
  }

  /** What giving names takes. */
  #naming(): Omit<LoadOptions, 'signal'> {
    this.#checkOpen()
    return {
      latestOf: (name) => this.#lookup.latest(name),
      assertNames: (names) => this.#names.assertRoom(names),
      onUse: (digest) => this.#retention.onUse(digest),
    }
  }

  #untilClosed(signal: AbortSignal | undefined): AbortSignal {
    return AbortSignal.any([this.#closing.signal, ...(signal === undefined ? [] : [signal])])
  }

  /** Does it again when the disk was full and something could be deleted. */
  async #withRoom<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await work()
    } catch (error) {
      if (!isSwarmError(error, 'STORAGE_FULL')) throw error
      if ((await this.#collector.collect({ isDiskFull: true })) === 0) throw error
      return await work()
    }
  }

  #openRegistries(): Registries {
    this.#checkOpen()
    if (this.#registries !== undefined) return this.#registries
    throw new SwarmError('UNIMPLEMENTED', 'images: this store asks no registries')
  }

  async #prepare(reference: string, target: Target, asker: ImageAsker): Promise<ReadyImage> {
    const { digest } = target
    const isFetched = await this.#maybeFetch(reference, digest, asker)
    const image = imageForHost(await this.#local.tree(digest), this.#parts.host)
    if (image === undefined) throw noPlatform(`image "${reference}"`, this.#parts.host)
    await this.#unpack(reference, image, asker)
    if (isFetched) {
      await this.#learn(reference, target)
      await this.#collector.unfinished.end(digest)
      await this.#collector.shedBlobs()
    }
    const ready = this.#local.ready(image)
    this.#ready.set(digest, ready)
    return ready
  }

  /** Fetches what this host needs and does not have. Returns whether anything was missing. */
  async #maybeFetch(reference: string, digest: Digest, asker: ImageAsker): Promise<boolean> {
    const subject = `image "${reference}"`
    const { content, host } = this.#parts
    const tree = content.has(digest) ? await this.#local.maybeTree(digest) : undefined
    const isHere = tree !== undefined && imageForHost(tree, host) !== undefined
    const isKnown = (await this.#local.lookup(digest)) !== undefined
    if (isHere) return !isKnown
    if (this.#fetcher === undefined) {
      throw tree === undefined ? notFound(subject) : noPlatform(subject, host)
    }
    await this.#collector.unfinished.begin(digest)
    await this.#services.fetch(reference, digest, { content, host, subject, ...asker })
    this.#local.forget()
    return true
  }

  /** Unpacks; a blob that has rotted on disk is fetched once more. */
  async #unpack(reference: string, image: PlatformImage, asker: ImageAsker): Promise<void> {
    const { content, host } = this.#parts
    try {
      await unpackImage(this.#parts, image, { signal: asker.signal })
    } catch (error) {
      if (!isSwarmError(error, 'STORAGE_CORRUPT') || this.#fetcher === undefined) throw error
      this.#log.warn({ image: image.digest, err: error }, 'damaged layer is fetched again')
      for (const layer of image.manifest.layers) {
        const diffId = image.config.rootfs.diff_ids[image.manifest.layers.indexOf(layer)]
        if (diffId !== undefined && this.#parts.layers.has(diffId)) continue
        await content.delete(layer.digest)
      }
      const subject = `image "${reference}"`
      await this.#services.fetch(reference, image.digest, { content, host, subject, ...asker })
      await unpackImage(this.#parts, image, { signal: asker.signal })
    }
  }

  /** Registers a fetched image, and its name unless that was given here to something else. */
  async #learn(reference: string, { digest, generation }: Target): Promise<void> {
    const parsed = maybeReference(reference)
    const isNamed =
      parsed !== undefined && (parsed.tag !== undefined || parsed.digest === undefined)
    const name = isNamed ? canonicalTag(parsed) : undefined
    await this.#parts.tags.write((table) => {
      const isGiven = name !== undefined && table.tags().get(name)?.isLearned === false
      if (name === undefined || isGiven) return { addImages: [digest] }
      const tag = { digest, generation, isLearned: true }
      return { addImages: [digest], setTags: new Map([[name, tag]]) }
    })
  }

  #checkOpen(): void {
    if (this.#closing.signal.aborted)
      throw new SwarmError('SHUTTING_DOWN', 'images: the store is closed')
  }
}
