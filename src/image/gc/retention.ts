/**
 * How long a node keeps images (see "Garbage collection" in `docs/reference/images.md`).
 *
 * Every node keeps the images that the swarm references, so the last copy is never deleted, and
 * those that a user has put there. An image from a peer or a channel expires `RETENTION_MS` after
 * its last use. That period begins again at each start, so the rules for a shortage of disk space
 * count only the uses that this process has seen.
 */
import { SwarmError } from '../../base/errors.ts'
import { FREE_BYTES_MIN, freeBytes } from '../../host/disk-space.ts'
import type { Digest } from '../oci/digest.ts'
import { unreadableTree, type ImageTree } from '../oci/image-tree.ts'
import type { LocalImages } from '../storage/local-images.ts'
import type { TagTable } from '../storage/tag-table.ts'
import type { ImageEvents } from '../image-events.ts'
import type { ClockAndLog } from '../../base/components.ts'

/**
 * How long an unused image is kept. One hour lets a service that is removed and recreated still
 * find its images.
 */
export const RETENTION_MS = 60 * 60_000

/**
 * Returns all image references in the swarm's services and tasks. Undefined means that they are
 * unknown, in which case every image counts as used.
 */
export type RequiredReferences = () => Promise<ReadonlySet<string> | undefined>

export const IMAGE_KINDS = ['old channel images', 'fetched images', 'pulled images'] as const

export type ImageKind = (typeof IMAGE_KINDS)[number]

interface RetentionComponents extends ClockAndLog {
  readonly events: ImageEvents
  readonly tags: TagTable
  readonly local: LocalImages
  readonly wanted: RequiredReferences
  /** A directory on the filesystem whose free space is checked. */
  readonly directory: string
}

/** Records when images are used, and deletes those that are no longer needed. */
export class Retention {
  readonly #components: RetentionComponents
  /** The last time at which the required images were unknown, so that any may have been in use. */
  #unknownMs: number
  /** When each image was imported that nothing has required since. Its deployment will follow. */
  readonly #importedMs = new Map<Digest, number>()
  /** Time of the last use of each digest that was used within `RETENTION_MS`. */
  readonly #lastUsedMs = new Map<Digest, number>()

  constructor(components: RetentionComponents) {
    this.#components = components
    this.#unknownMs = components.clock.monotonicMs()
  }

  /** Records that an image is needed. It may still be downloading. */
  onUse(digest: Digest): void {
    this.#lastUsedMs.set(digest, this.#components.clock.monotonicMs())
  }

  /** Protects a channel's new images until the swarm refers to them. */
  async onImport(digests: readonly Digest[]): Promise<void> {
    // This ends the protection of the previous version, which has been deployed by now.
    await this.requiredImages()
    for (const digest of digests) this.#importedMs.set(digest, this.#components.clock.monotonicMs())
  }

  /** Whether a channel has just imported the image, and the swarm does not refer to it yet. */
  awaitsDeployment(digest: Digest): boolean {
    return this.#isRecent(this.#importedMs.get(digest))
  }

  /**
   * Records a peer's request for a manifest or index as a use, because the peer probably needs the
   * image.
   */
  onPeerRequest(digest: Digest): void {
    if (this.#components.tags.images().has(digest)) this.onUse(digest)
  }

  /** Forgets the last use of an image that is removed. */
  onRemoval({ digest, indexes, images }: ImageTree): void {
    for (const removed of [digest, ...indexes, ...images.map((image) => image.digest)]) {
      this.#lastUsedMs.delete(removed)
    }
  }

  /** Returns the digests of recently used images, whether or not they are on this node. */
  recent(): readonly Digest[] {
    const unknown = this.#isRecent(this.#unknownMs) ? this.#components.tags.images() : []
    return [...new Set([...this.#lastUsedMs.keys(), ...unknown])]
  }

  /** Whether the disk has enough free space to keep the blobs of unpacked layers. */
  async hasFreeSpace(): Promise<boolean> {
    return (await freeBytes(this.#components.directory)) >= FREE_BYTES_MIN
  }

  /**
   * Returns the local images that the swarm's services and tasks reference, or undefined if those
   * references are unknown.
   */
  async requiredImages(): Promise<ReadonlySet<Digest> | undefined> {
    const references = await this.#components.wanted()
    const required = references && (await this.#components.local.findMatching(references))
    for (const digest of required ?? []) this.#importedMs.delete(digest)
    return required
  }

  /** Removes expired images and their names from the table. */
  async expire(): Promise<void> {
    const { clock, tags } = this.#components
    const required = await this.requiredImages()
    if (required === undefined) this.#unknownMs = clock.monotonicMs()
    for (const digest of required ?? []) this.onUse(digest)
    for (const times of [this.#lastUsedMs, this.#importedMs]) {
      for (const [digest, timeMs] of times) if (!this.#isRecent(timeMs)) times.delete(digest)
    }
    if (this.#isRecent(this.#unknownMs)) return
    const expires = (digest: Digest): boolean =>
      !this.#lastUsedMs.has(digest) &&
      (tags.sourceOf(digest) === 'channel' || !tags.isLoadedLocally(digest))
    await this.evict([...tags.images()].filter(expires))
  }

  /**
   * Returns the images of one kind that may be deleted to free disk space, oldest first.
   * @throws UNAVAILABLE if the node has such images, but the required ones are unknown
   */
  async replaceable(kind: ImageKind, isUrgent: boolean): Promise<readonly Digest[]> {
    const isReplaceable = (digest: Digest): boolean => {
      const isUnused = !this.#isRecent(this.#lastUsedMs.get(digest))
      if (kind === 'old channel images') return !this.awaitsDeployment(digest)
      return kind === 'fetched images' ? isUrgent || isUnused : isUrgent && isUnused
    }
    const candidates = [...this.#components.tags.images()].filter(
      (digest) => this.#kindOf(digest) === kind && isReplaceable(digest),
    )
    if (candidates.length === 0) return []
    const required = await this.requiredImages()
    if (required !== undefined) return candidates.filter((digest) => !required.has(digest))
    throw new SwarmError('UNAVAILABLE', 'no leader has confirmed which images services need')
  }

  /** Removes images and their names from the table. */
  async evict(images: readonly Digest[]): Promise<void> {
    if (images.length === 0) return
    const { log, events, tags, local } = this.#components
    const removed = new Map(images.map((digest) => [digest, tags.namesOf(digest)]))
    const names = [...removed.values()].flat()
    await tags.write(() => ({ removeImages: images, removeTags: names }))
    await events.emitRemovals(removed)
    for (const digest of images)
      this.onRemoval((await local.maybeTree(digest)) ?? unreadableTree(digest))
    log.info({ images, names }, 'unused images removed')
  }

  /** Undefined for an image that cannot be replaced. */
  #kindOf(digest: Digest): ImageKind | undefined {
    const { tags } = this.#components
    if (tags.isUserImage(digest)) return undefined
    if (tags.sourceOf(digest) === 'channel') return 'old channel images'
    return tags.isLoadedLocally(digest) ? 'pulled images' : 'fetched images'
  }

  #isRecent(timeMs = -Infinity): boolean {
    return this.#components.clock.monotonicMs() - timeMs < RETENTION_MS
  }
}
