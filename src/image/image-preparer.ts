/** Makes images ready on this node: resolves the name, fetches what is missing and unpacks it. */
import { isSwarmError } from '../base/errors.ts'
import { unpackImage } from './archives/image-loader.ts'
import type { ReadWriteLock } from '../base/read-write-lock.ts'
import type { ImageCollector } from './gc/image-collector.ts'
import type { Retention } from './gc/retention.ts'
import { imageNotFound } from '../formats/missing-image.ts'
import type { Resolution } from './name-lookup.ts'
import type { Digest } from './oci/digest.ts'
import { imageForHost, noMatchingPlatform, type PlatformImage } from './oci/image-tree.ts'
import type { ActiveFetches } from './peers/active-fetches.ts'
import { WASM_PLATFORM, type Platform } from './oci/platform.ts'
import { canonicalTag, tryParseReference } from './oci/reference.ts'
import type { LookupOptions, ReadyImage } from './interfaces.ts'
import { ServiceImages, isMissing } from './registry/service-images.ts'
import type { ServiceFetch, ServiceImageComponents } from './registry/service-images.ts'
import { SingleFlight } from './single-flight.ts'
import type { ImageEvents } from './image-events.ts'
import type { ImageStorage, LocalImages } from './storage/local-images.ts'
import type { TagTarget } from './storage/tag-table.ts'

interface PreparerComponents extends ServiceImageComponents {
  readonly parts: ImageStorage
  readonly local: LocalImages
  readonly lock: ReadWriteLock
  readonly events: ImageEvents
  readonly retention: Retention
  readonly collector: ImageCollector
  readonly fetches: ActiveFetches | undefined
}

/** `host` is the platform to prepare the image for. */
type PlatformOptions = LookupOptions & { readonly host: Platform }

type FetchOptions = Omit<ServiceFetch, 'content' | 'subject'>

export class ImagePreparer {
  readonly #components: PreparerComponents
  readonly #services: ServiceImages
  readonly #preparations = new SingleFlight<ReadyImage>()
  /** The images that are ready for this node's platform. */
  readonly #ready = new Map<Digest, ReadyImage>()

  constructor(components: PreparerComponents) {
    this.#components = components
    this.#services = new ServiceImages(components)
  }

  resolve(reference: string, options: LookupOptions): Promise<Resolution | undefined> {
    return this.#services.resolve(reference, options)
  }

  remoteVolumes(reference: string, options: LookupOptions): Promise<readonly string[] | undefined> {
    return this.#services.volumes(reference, options)
  }

  /** Prepares an image for this node's platform. */
  async ensure(reference: string, options: LookupOptions): Promise<ReadyImage> {
    const { parts, retention } = this.#components
    const target = await this.#services.resolveTarget(reference, options)
    retention.onUse(target.digest)
    const host = options.wantsWasm === true ? WASM_PLATFORM : parts.host
    const ready = host === parts.host ? this.#ready.get(target.digest) : undefined
    return ready ?? (await this.#prepareOnce(reference, target, { ...options, host }))
  }

  /** Prepares an image for any platform, and returns the digest of its index or manifest. */
  async obtain(reference: string, options: PlatformOptions): Promise<Digest> {
    const target = await this.#services.resolveTarget(reference, options)
    this.#components.retention.onUse(target.digest)
    await this.#prepareOnce(reference, target, options)
    return target.digest
  }

  /** Replaces the damaged parts of the images in use, without waiting for a task to need them. */
  async repair(signal: AbortSignal): Promise<void> {
    const { parts, lock, log, retention } = this.#components
    for (const digest of parts.tags.images().intersection(new Set(retention.recent()))) {
      if (signal.aborted) return
      try {
        await lock.shared(() => this.#repairImage(digest, { signal, host: parts.host }))
      } catch (error) {
        if (!isSwarmError(error)) throw error
        if (error === signal.reason || error.code === 'ABORTED') return
        log.warn({ image: digest, err: error }, 'cannot repair an image; load or pull it again')
      }
    }
  }

  /** Must be called on every garbage collection. */
  clearCache(): void {
    this.#ready.clear()
  }

  close(): Promise<void> {
    return this.#preparations.close()
  }

  /**
   * Shares one preparation among concurrent callers. If the first caller cannot get the image,
   * every other caller that has credentials or may ask Docker Hub retries with its own options.
   */
  async #prepareOnce(
    reference: string,
    target: TagTarget,
    options: PlatformOptions,
  ): Promise<ReadyImage> {
    const { lock, parts } = this.#components
    const { signal, credentials, lookup, host } = options
    const suffix = host === parts.host ? '' : ` for ${Object.values(host).join('/')}`
    for (;;) {
      let mayRetry = credentials !== undefined || lookup === 'hub'
      const work = (shared: AbortSignal): Promise<ReadyImage> => {
        mayRetry = false
        return lock.shared(() => this.#prepare(reference, target, { ...options, signal: shared }))
      }
      try {
        return await this.#preparations.run(`image ${target.digest}${suffix}`, work, signal)
      } catch (error) {
        if (!mayRetry || !(isMissing(error) || isSwarmError(error, 'PERMISSION_DENIED')))
          throw error
      }
    }
  }

  async #prepare(reference: string, target: TagTarget, options: FetchOptions): Promise<ReadyImage> {
    const { digest } = target
    await this.#components.local.verifyLayers(digest, options.signal)
    using untilUnpacked = new DisposableStack()
    const wasFetched = await this.#fetchIfMissing(reference, digest, { ...options, untilUnpacked })
    const image = imageForHost(await this.#components.local.tree(digest), options.host)
    if (image === undefined) throw noMatchingPlatform(`image "${reference}"`, options.host)
    await this.#unpack(reference, image, options)
    untilUnpacked.dispose()
    if (wasFetched) {
      await this.#registerFetched(reference, target)
      await this.#components.events.emitTransfer('pull', reference, digest)
      await this.#components.collector.unfinished.end(digest)
      await this.#components.collector.dropRedundantBlobs()
    }
    const ready = this.#components.local.toReadyImage(image)
    if (options.host === this.#components.parts.host) this.#ready.set(digest, ready)
    return ready
  }

  async #repairImage(digest: Digest, options: FetchOptions): Promise<void> {
    const { local, parts } = this.#components
    const hasIntactLayers = await local.verifyLayers(digest, options.signal)
    if (hasIntactLayers && !(await local.hasDamagedDocuments(digest))) return
    await this.#fetch(digest, digest, {
      content: parts.content,
      subject: `image ${digest}`,
      ...options,
    })
    local.clearCache()
    await this.#prepare(digest, { digest, generation: 0 }, options)
  }

  /** Fetches the content that this host is missing. Returns whether anything was missing. */
  async #fetchIfMissing(
    reference: string,
    digest: Digest,
    options: FetchOptions,
  ): Promise<boolean> {
    const subject = `image "${reference}"`
    const { content } = this.#components.parts
    const { host } = options
    const tree = content.has(digest) ? await this.#components.local.maybeTree(digest) : undefined
    const isPresent = tree !== undefined && imageForHost(tree, host) !== undefined
    const isKnown = (await this.#components.local.lookup(digest)) !== undefined
    if (isPresent) return !isKnown
    if (this.#components.fetcher === undefined) {
      throw tree === undefined ? imageNotFound(subject) : noMatchingPlatform(subject, host)
    }
    await this.#components.collector.unfinished.begin(digest)
    await this.#fetch(reference, digest, { content, subject, ...options })
    this.#components.local.clearCache()
    return true
  }

  async #fetch(reference: string, digest: Digest, request: ServiceFetch): Promise<void> {
    using tracked = this.#components.fetches?.track(reference, digest)
    await this.#services.fetch(reference, digest, { ...request, progress: tracked?.progress })
  }

  /** Unpacks an image. If a blob is corrupted on disk, fetches it again and retries once. */
  async #unpack(reference: string, image: PlatformImage, options: FetchOptions): Promise<void> {
    const { content } = this.#components.parts
    try {
      await unpackImage(this.#components.parts, image, { signal: options.signal })
    } catch (error) {
      if (!isSwarmError(error, 'STORAGE_CORRUPT') || this.#components.fetcher === undefined)
        throw error
      this.#components.log.warn({ image: image.digest, err: error }, 'refetching damaged layer')
      for (const layer of image.manifest.layers) {
        const diffId = image.config.rootfs.diff_ids[image.manifest.layers.indexOf(layer)]
        if (diffId !== undefined && this.#components.parts.layers.has(diffId)) continue
        await content.delete(layer.digest)
      }
      const subject = `image "${reference}"`
      await this.#fetch(reference, image.digest, { content, subject, ...options })
      await unpackImage(this.#components.parts, image, { signal: options.signal })
    }
  }

  /**
   * Adds a fetched image to the tag table. Also records the name that it was fetched under, unless
   * that name was assigned on this node.
   */
  async #registerFetched(reference: string, { digest, generation }: TagTarget): Promise<void> {
    const parsed = tryParseReference(reference)
    const isNamed =
      parsed !== undefined && (parsed.tag !== undefined || parsed.digest === undefined)
    const name = isNamed ? canonicalTag(parsed) : undefined
    await this.#components.parts.tags.write((table) => {
      const isAssigned = name !== undefined && table.tags().get(name)?.isLearned === false
      if (name === undefined || isAssigned) return { addImages: [digest] }
      const tag = { digest, generation, isLearned: true }
      return { addImages: [digest], setTags: new Map([[name, tag]]) }
    })
  }
}
