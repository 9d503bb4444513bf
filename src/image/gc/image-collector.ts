/**
 * Schedules garbage collection (`garbage.ts`). It runs periodically, when disk space is short,
 * after images are removed, and after layers are unpacked and their blobs become redundant.
 */
import { delay } from '../../base/clock.ts'
import { abortAfter } from '../../base/deadline.ts'
import { SwarmError, isDiskError, isDiskFullError, isSwarmError } from '../../base/errors.ts'
import type { ReadWriteLock } from '../../base/read-write-lock.ts'
import type { Digest } from '../oci/digest.ts'
import { collectGarbage, type PartialLayers } from './garbage.ts'
import type { ImageLayer } from '../archives/image-conversion.ts'
import { layerSource } from '../archives/image-loader.ts'
import { layersOf } from '../oci/image-tree.ts'
import type { ImageStorage, LocalImages } from '../storage/local-images.ts'
import type { ImageAccess } from '../swarm-interfaces.ts'
import type { Reclaimer, Shortage } from '../../host/reclaimer.ts'
import { IMAGE_KINDS, type ImageKind, type Retention } from './retention.ts'
import type { UnfinishedImages } from '../storage/unfinished-images.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Interval between periodic collections. */
export const COLLECTION_INTERVAL_MS = 10 * 60_000

/** A transfer can hold the lock for hours, and every request for room waits until then. */
export const LOCK_TIMEOUT_MS = 30_000

interface CollectorComponents extends ClockAndLog {
  readonly parts: ImageStorage
  readonly local: LocalImages
  readonly lock: ReadWriteLock
  readonly retention: Retention
  readonly diskSpace: Reclaimer
  readonly unfinished: UnfinishedImages
  readonly access: Pick<ImageAccess, 'needsBlobs'>
  /** Undefined if there are no peers to fetch layers from. */
  readonly partialLayers: PartialLayers | undefined
  /** Called before anything is deleted. */
  readonly onCollection: () => void
}

export class ImageCollector {
  readonly #components: CollectorComponents
  /** The queued or running `dropRedundantBlobs` pass. */
  #pendingDrop: Promise<void> | undefined

  constructor(components: CollectorComponents) {
    this.#components = components
  }

  /** Partially fetched images, whose content must not be collected. */
  get unfinished(): UnfinishedImages {
    return this.#components.unfinished
  }

  get diskSpace(): Reclaimer {
    return this.#components.diskSpace
  }

  /** Lets a shortage of disk space delete images, after which `onRemoval` is called. */
  offerSpace(onRemoval: () => Promise<unknown>): void {
    for (const kind of IMAGE_KINDS) {
      this.diskSpace.register(kind, async (shortage) => {
        const hasDeleted = await this.#reclaim(kind, shortage)
        if (hasDeleted) await onRemoval()
        return hasDeleted
      })
    }
    this.diskSpace.register('partial images', (shortage) => this.#reclaimPartial(shortage))
  }

  /** Collects periodically until `signal` aborts, calling `onCollected` after each collection. */
  async runPeriodically(signal: AbortSignal, onCollected: () => Promise<unknown>): Promise<void> {
    const survive = (error: unknown): void => {
      if (!isDiskError(error)) throw error
      this.#components.log.warn({ err: error }, 'image garbage collection failed')
    }
    await this.indexOldLayers(signal).catch(survive)
    for (;;) {
      await delay(this.#components.clock, COLLECTION_INTERVAL_MS, signal).catch(() => undefined)
      if (signal.aborted) return
      await this.collect()
      await onCollected().catch(survive)
    }
  }

  /** Deletes expired images and unreferenced content. */
  async collect(): Promise<void> {
    const { lock, local, retention, log } = this.#components
    await lock.exclusive(async () => {
      local.clearCache()
      try {
        await retention.expire()
        await this.#deleteGarbage(await this.#recentImages())
      } catch (error) {
        // An unreadable image is reported to the user when it is used. Here, the error only
        // postpones the collection.
        if (!isSwarmError(error) && !isDiskError(error)) throw error
        log.warn({ err: error }, 'image garbage collection failed')
      }
    })
  }

  /** For transfers. Unlike other work that needs room, they wait for each other without a limit. */
  retryIfFull<T>(work: () => Promise<T>, signal: AbortSignal): Promise<T> {
    const onError = async (error: unknown): Promise<never> => {
      if (isDiskFullError(error)) await this.#components.lock.exclusive(async () => {}, signal)
      throw error
    }
    return this.diskSpace.retryIfFull(() => work().catch(onError), signal)
  }

  /** Deletes images of one kind until the shortage is over. Returns whether there were any. */
  async #reclaim(kind: ImageKind, { isUrgent, isOver }: Shortage): Promise<boolean> {
    const { clock, lock, local, retention } = this.#components
    if ((await retention.replaceable(kind, isUrgent)).length === 0) return false
    using limit = abortAfter(
      clock,
      LOCK_TIMEOUT_MS,
      undefined,
      () => new SwarmError('UNAVAILABLE', 'an image is being transferred'),
    )
    return await lock.exclusive(async () => {
      local.clearCache()
      const images = await retention.replaceable(kind, isUrgent)
      for (const digest of images) {
        await retention.evict([digest])
        await this.#deleteGarbage(await this.#recentImages())
        if (await isOver()) break
      }
      return images.length > 0
    }, limit.signal)
  }

  /** Deletes what interrupted transfers have left, unless one is running. */
  async #reclaimPartial({ isUrgent }: Shortage): Promise<boolean> {
    const { lock, local } = this.#components
    if (!isUrgent || !lock.isIdle) return false
    local.clearCache()
    return (await lock.exclusive(() => this.#deleteGarbage([]))) > 0
  }

  /**
   * Indexes the layers that an older release unpacked, one at a time, so that their blobs can be
   * deleted. Layers that cannot be indexed are left unchanged.
   */
  async indexOldLayers(signal: AbortSignal): Promise<void> {
    const { parts, lock, log } = this.#components
    const unindexed = await this.#unindexedLayers()
    for (const layer of unindexed) {
      if (signal.aborted) return
      try {
        await lock.shared(() => parts.layers.buildIndex(layerSource(parts, layer), signal))
      } catch (error) {
        if (!isSwarmError(error) && !isDiskError(error)) throw error
        log.debug({ layer: layer.diffId, err: error }, 'failed to index layer')
      }
    }
    if (unindexed.length > 0) await this.dropRedundantBlobs()
  }

  /** Returns the layers whose tar can only be read from a blob. */
  async #unindexedLayers(): Promise<readonly ImageLayer[]> {
    const { parts, local } = this.#components
    const { tags, layers, content } = parts
    const found = new Map<Digest, ImageLayer>()
    for (const root of tags.images()) {
      const images = (await local.maybeTree(root))?.images ?? []
      for (const layer of images.flatMap(layersOf)) {
        if (layers.needsIndexing(layer.diffId) && content.has(layer.digest))
          found.set(layer.diffId, layer)
      }
    }
    return [...found.values()]
  }

  /** Deletes the blobs of newly unpacked layers, immediately or once the lock is free. */
  async dropRedundantBlobs(): Promise<void> {
    const { lock, local, log } = this.#components
    const isIdle = lock.isIdle
    const drop = async (): Promise<void> => {
      try {
        await lock.exclusive(async () => {
          // A fetch that failed may have added documents since its image's tree was cached.
          local.clearCache()
          await this.#deleteGarbage(await this.#recentImages())
        })
      } catch (error) {
        if (!isSwarmError(error) && !isDiskError(error)) throw error
        log.warn({ err: error }, 'failed to delete the blobs of unpacked layers')
      } finally {
        this.#pendingDrop = undefined
      }
    }
    this.#pendingDrop ??= drop()
    if (isIdle) await this.#pendingDrop
  }

  /** Resolves when no background pass is pending. */
  async settled(): Promise<void> {
    await this.#pendingDrop
  }

  /** Returns the recently used and unfinished images, which may be incomplete. */
  async #recentImages(): Promise<readonly Digest[]> {
    const { retention, unfinished } = this.#components
    return [...retention.recent(), ...(await unfinished.list())]
  }

  async #deleteGarbage(recent: readonly Digest[]): Promise<number> {
    const { parts, local, log, access, retention, partialLayers, onCollection } = this.#components
    onCollection()
    const hasSpace = await retention.hasFreeSpace()
    // A signed image needs its original blobs to be pushed under the digest that was signed.
    const needsBlobs = (image: Digest): boolean =>
      access.needsBlobs || (hasSpace && (parts.tags.isServed(image) || parts.signatures.has(image)))
    const options = { log, recent, partialLayers, needsBlobs }
    return (await collectGarbage(parts, local, options)).sizeBytes
  }
}
