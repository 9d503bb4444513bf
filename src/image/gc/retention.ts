/**
 * How long a node keeps images (see "Garbage collection" in `docs/reference/images.md`).
 *
 * Every node keeps what the swarm refers to, so that none deletes the last copy. Any other image
 * stays as long as two of three things hold: it was loaded here and its name was not given to
 * another image; it was used within `UNUSED_MS`; the disk has room.
 */
import type { Clock } from '../../base/clock.ts'
import { FREE_BYTES_MIN, freeBytes } from '../../host/disk-space.ts'
import type { Logger } from '../../base/log.ts'
import type { Digest } from '../oci/digest.ts'
import type { ImageTree } from '../oci/image-tree.ts'
import type { LocalImages } from '../storage/local-images.ts'
import type { TagTable } from '../storage/tag-table.ts'

/** An hour: a service that is removed and created again still finds its images. */
export const UNUSED_MS = 60 * 60_000

/**
 * All references that services and tasks of the swarm name. Undefined: unknown, and then everything
 * counts as used.
 */
export type WantedImages = () => Promise<ReadonlySet<string> | undefined>

/** What retention needs of its surroundings. */
interface RetentionComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly tags: TagTable
  readonly local: LocalImages
  readonly wanted: WantedImages
  /** On the disk whose room counts. */
  readonly directory: string
}

/** Records when images are used, and deletes those that are no longer needed. */
export class Retention {
  readonly #parts: RetentionComponents
  /** Until then every image may have been in use. */
  readonly #openedMs: number
  /** Last use of each digest that was used within `UNUSED_MS`. */
  readonly #usedMs = new Map<Digest, number>()

  constructor(components: RetentionComponents) {
    this.#parts = components
    this.#openedMs = components.clock.monotonicMs()
  }

  /** Records that an image is needed; it may still be on its way here. */
  onUse(digest: Digest): void {
    this.#usedMs.set(digest, this.#parts.clock.monotonicMs())
  }

  /** Records that a peer asked for a document, maybe because it needs the image. */
  onQuestion(digest: Digest): void {
    if (this.#parts.tags.images().has(digest)) this.onUse(digest)
  }

  /** Forgets the last use of an image that a user removes. */
  onRemoval({ digest, indexes, images }: ImageTree): void {
    for (const gone of [digest, ...indexes, ...images.map((image) => image.digest)]) {
      this.#usedMs.delete(gone)
    }
  }

  /** Digests of images that were used lately, whether they are here or not. */
  recent(): readonly Digest[] {
    return [...this.#usedMs.keys()]
  }

  /** Whether the disk has room for what nothing needs. */
  async hasRoom(): Promise<boolean> {
    return (await freeBytes(this.#parts.directory)) >= FREE_BYTES_MIN
  }

  /** Images of this node that services and tasks of the swarm name; undefined: unknown. */
  async needed(): Promise<ReadonlySet<Digest> | undefined> {
    const references = await this.#parts.wanted()
    return references && (await this.#parts.local.meant(references))
  }

  /**
   * Removes images that are no longer kept from the table, together with their names.
   * @param isDiskFull a write has failed; else the disk is asked
   */
  async giveUp({ isDiskFull }: { readonly isDiskFull: boolean }): Promise<void> {
    const { log, tags } = this.#parts
    const hasRoom = !isDiskFull && (await this.hasRoom())
    const used = (await this.needed()) ?? tags.images()
    for (const digest of used) this.onUse(digest)
    this.#forgetOld()
    const isKept = (digest: Digest): boolean => {
      const reasons = [tags.isOwn(digest), this.#isRecent(digest), hasRoom]
      return used.has(digest) || reasons.filter(Boolean).length >= 2
    }
    const unwanted = [...tags.images()].filter((digest) => !isKept(digest))
    if (unwanted.length === 0) return
    const names = unwanted.flatMap((digest) => tags.namesOf(digest))
    await tags.write(() => ({ removeImages: unwanted, removeTags: names }))
    log.info({ images: unwanted, names, hasRoom }, 'unused images removed')
  }

  #isRecent(digest: Digest): boolean {
    const usedMs = this.#usedMs.get(digest) ?? this.#openedMs
    return this.#parts.clock.monotonicMs() - usedMs < UNUSED_MS
  }

  #forgetOld(): void {
    for (const digest of this.#usedMs.keys()) {
      if (!this.#isRecent(digest)) this.#usedMs.delete(digest)
    }
  }
}
