/**
 * How long a node keeps images (see "Garbage collection" in `docs/reference/images.md`).
 *
 * Every node keeps the images that the swarm references, so the last copy is never deleted. Any
 * other image is kept while at least two of these three conditions hold:
 * - It was loaded on this node, and its name has not moved to another image.
 * - It was used within `RETENTION_MS`.
 * - The disk has enough free space.
 */
import { FREE_BYTES_MIN, freeBytes } from '../../host/disk-space.ts'
import type { Digest } from '../oci/digest.ts'
import type { ImageTree } from '../oci/image-tree.ts'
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
  /** When the store was opened. Any image may have been in use up to that time. */
  readonly #openedMs: number
  /** Time of the last use of each digest that was used within `RETENTION_MS`. */
  readonly #lastUsedMs = new Map<Digest, number>()

  constructor(components: RetentionComponents) {
    this.#components = components
    this.#openedMs = components.clock.monotonicMs()
  }

  /** Records that an image is needed. It may still be downloading. */
  onUse(digest: Digest): void {
    this.#lastUsedMs.set(digest, this.#components.clock.monotonicMs())
  }

  /**
   * Records a peer's request for a manifest or index as a use, because the peer probably needs the
   * image.
   */
  onPeerRequest(digest: Digest): void {
    if (this.#components.tags.images().has(digest)) this.onUse(digest)
  }

  /** Forgets the last use of an image that a user removes. */
  onRemoval({ digest, indexes, images }: ImageTree): void {
    for (const removed of [digest, ...indexes, ...images.map((image) => image.digest)]) {
      this.#lastUsedMs.delete(removed)
    }
  }

  /** Returns the digests of recently used images, whether or not they are on this node. */
  recent(): readonly Digest[] {
    return [...this.#lastUsedMs.keys()]
  }

  /** Whether the disk has enough free space to keep unused images. */
  async hasFreeSpace(): Promise<boolean> {
    return (await freeBytes(this.#components.directory)) >= FREE_BYTES_MIN
  }

  /**
   * Returns the local images that the swarm's services and tasks reference, or undefined if those
   * references are unknown.
   */
  async requiredImages(): Promise<ReadonlySet<Digest> | undefined> {
    const references = await this.#components.wanted()
    return references && (await this.#components.local.findMatching(references))
  }

  /**
   * Removes expired images and their names from the table.
   * @param isDiskFull true if a write has failed; otherwise the free space is checked
   */
  async evict({ isDiskFull }: { readonly isDiskFull: boolean }): Promise<void> {
    const { log, events, tags } = this.#components
    const hasRoom = !isDiskFull && (await this.hasFreeSpace())
    const used = (await this.requiredImages()) ?? tags.images()
    for (const digest of used) this.onUse(digest)
    this.#forgetExpired()
    const isKept = (digest: Digest): boolean => {
      const reasons = [tags.isLoadedLocally(digest), this.#isRecent(digest), hasRoom]
      return used.has(digest) || reasons.filter(Boolean).length >= 2
    }
    const expired = [...tags.images()].filter((digest) => !isKept(digest))
    if (expired.length === 0) return
    const names = expired.flatMap((digest) => tags.namesOf(digest))
    const removed = new Map(expired.map((digest) => [digest, tags.namesOf(digest)]))
    await tags.write(() => ({ removeImages: expired, removeTags: names }))
    await events.emitRemovals(removed)
    log.info({ images: expired, names, hasRoom }, 'unused images removed')
  }

  #isRecent(digest: Digest): boolean {
    const usedMs = this.#lastUsedMs.get(digest) ?? this.#openedMs
    return this.#components.clock.monotonicMs() - usedMs < RETENTION_MS
  }

  #forgetExpired(): void {
    for (const digest of this.#lastUsedMs.keys()) {
      if (!this.#isRecent(digest)) this.#lastUsedMs.delete(digest)
    }
  }
}
