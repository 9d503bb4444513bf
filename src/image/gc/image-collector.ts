/**
 * When garbage of the image store is collected (`garbage.ts`): now and then, when the disk is full,
 * after images were removed, and after layers were unpacked, whose blobs can go then.
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { CollectionLock } from './collection-lock.ts'
import type { Digest } from '../oci/digest.ts'
import { collectGarbage } from './garbage.ts'
import type { ArrivingLayers } from './garbage.ts'
import type { ImageLayer } from '../archives/image-conversion.ts'
import { layerSource } from '../archives/image-loader.ts'
import { layersOf } from '../oci/image-tree.ts'
import type { ImageParts, LocalImages } from '../storage/local-images.ts'
import type { ImageAccess } from '../swarm-ports.ts'
import type { Retention } from './retention.ts'
import type { UnfinishedImages } from '../storage/unfinished-images.ts'

/** Time between two looks for images that can go. */
export const COLLECTION_INTERVAL_MS = 10 * 60_000

/** What is looked at and cleaned. */
interface CollectorParts {
  readonly clock: Clock
  readonly log: Logger
  readonly parts: ImageParts
  readonly local: LocalImages
  readonly lock: CollectionLock
  readonly retention: Retention
  readonly unfinished: UnfinishedImages
  readonly access: Pick<ImageAccess, 'needsBlobs'>
  /** Absent: there are no other nodes that layers could come from. */
  readonly arriving: ArrivingLayers | undefined
  /** Called before anything is deleted. */
  readonly onCollection: () => void
}

/** Collects garbage of one store. */
export class ImageCollector {
  readonly #store: CollectorParts
  /** A run that waits for its turn or works. */
  #shedding: Promise<void> | undefined

  constructor(store: CollectorParts) {
    this.#store = store
  }

  /** Whose parts are not garbage. */
  get unfinished(): UnfinishedImages {
    return this.#store.unfinished
  }

  /** Collects until `signal` aborts; calls `afterwards` each time. */
  async nowAndThen(signal: AbortSignal, afterwards: () => Promise<unknown>): Promise<void> {
    await this.describeLayers(signal)
    for (;;) {
      await delay(this.#store.clock, COLLECTION_INTERVAL_MS, signal).catch(() => undefined)
      if (signal.aborted) return
      await this.collect()
      await afterwards()
    }
  }

  /** Deletes what is kept no longer; returns how many bytes that freed. */
  async collect({ isDiskFull } = { isDiskFull: false }): Promise<number> {
    const { lock, local, retention, log } = this.#store
    return lock.exclusive(async () => {
      local.forget()
      try {
        await retention.giveUp({ isDiskFull })
        // Pieces of an image that did not fit make room for one that may.
        return await this.#delete(isDiskFull ? [] : await this.#recent())
      } catch (error) {
        // An image that cannot be read is reported where it is used; here it keeps its garbage.
        if (!isSwarmError(error)) throw error
        log.warn({ err: error }, 'image garbage could not be collected')
        return 0
      }
    })
  }

  /**
   * Describes layers that an older release unpacked, one after another, so that their blobs can go.
   * What cannot be described stays as it is.
   */
  async describeLayers(signal: AbortSignal): Promise<void> {
    const { parts, lock, log } = this.#store
    const old = await this.#oldLayers()
    for (const layer of old) {
      if (signal.aborted) return
      try {
        await lock.shared(() => parts.layers.describe(layerSource(parts, layer), signal))
      } catch (error) {
        if (!isSwarmError(error)) throw error
        log.debug({ layer: layer.diffId, err: error }, 'layer cannot be described')
      }
    }
    if (old.length > 0) await this.shedBlobs()
  }

  /** Layers whose tars are here as blobs only. */
  async #oldLayers(): Promise<readonly ImageLayer[]> {
    const { parts, local } = this.#store
    const { tags, layers, content } = parts
    const found = new Map<Digest, ImageLayer>()
    for (const root of tags.images()) {
      const images = (await local.maybeTree(root))?.images ?? []
      for (const layer of images.flatMap(layersOf)) {
        if (layers.isUndescribed(layer.diffId) && content.has(layer.digest))
          found.set(layer.diffId, layer)
      }
    }
    return [...found.values()]
  }

  /** Deletes blobs of layers that have just been unpacked: at once, or when others are done. */
  async shedBlobs(): Promise<void> {
    const { lock, log } = this.#store
    const isNext = lock.isIdle
    const shed = async (): Promise<void> => {
      try {
        await lock.exclusive(async () => this.#delete(await this.#recent()))
      } catch (error) {
        if (!isSwarmError(error)) throw error
        log.warn({ err: error }, 'blobs of unpacked layers are still here')
      } finally {
        this.#shedding = undefined
      }
    }
    this.#shedding ??= shed()
    if (isNext) await this.#shedding
  }

  /** Resolves when no run is left. */
  async settled(): Promise<void> {
    await this.#shedding
  }

  /** Images of which only parts may be here. */
  async #recent(): Promise<readonly Digest[]> {
    const { retention, unfinished } = this.#store
    return [...retention.recent(), ...(await unfinished.list())]
  }

  async #delete(recent: readonly Digest[]): Promise<number> {
    const { parts, local, log, access, retention, arriving, onCollection } = this.#store
    onCollection()
    const hasRoom = await retention.hasRoom()
    const needsBlobs = (image: Digest): boolean =>
      access.needsBlobs || (hasRoom && parts.tags.isServed(image))
    const options = { log, recent, arriving, needsBlobs }
    return (await collectGarbage(parts, local, options)).sizeBytes
  }
}
