/** Emits the events of this node's images, with the IDs and attributes that dockerd gives them. */
import type { EventSink } from '../base/event-log.ts'
import { isDigest, type Digest } from './oci/digest.ts'
import { canonicalTag, familiarName, tryParseReference } from './oci/reference.ts'
import type { ImageSummary } from './interfaces.ts'
import type { LocalImages } from './storage/local-images.ts'

export class ImageEvents {
  readonly #events: EventSink | undefined
  readonly #local: LocalImages

  constructor(events: EventSink | undefined, local: LocalImages) {
    this.#events = events
    this.#local = local
  }

  /**
   * Emits an event that identifies the image by its ID. `image` is that ID or the image's digest,
   * and `name` defaults to the ID.
   */
  async emit(
    action: 'create' | 'import' | 'load' | 'save' | 'tag',
    image: string,
    name?: string,
  ): Promise<void> {
    const { id = image, labels } = (await this.#find(image)) ?? {}
    this.#events?.emit({ type: 'image', action, id, attributes: { ...labels, name: name ?? id } })
  }

  /** `named` maps canonical names to their images. */
  async emitTags(named: ReadonlyMap<string, Digest>): Promise<void> {
    for (const [name, digest] of named) await this.emit('tag', digest, familiarName(name))
  }

  /** Emits an event that identifies the image by the reference under which it was transferred. */
  async emitTransfer(action: 'pull' | 'push', reference: string, image = reference): Promise<void> {
    const labels = (await this.#find(image))?.labels
    const { id, name } = splitReference(reference)
    this.#events?.emit({ type: 'image', action, id, attributes: { ...labels, name } })
  }

  /**
   * Emits `untag` for each removed name, and `delete` if the image was removed too. Call this
   * before the image's content is collected.
   */
  async emitRemoval(
    digest: Digest,
    { names, deletesImage }: { readonly names: readonly string[]; readonly deletesImage: boolean },
  ): Promise<void> {
    const { id = digest, labels } = (await this.#local.summary(digest)) ?? {}
    const event = { type: 'image', id } as const
    const untag = { ...event, action: 'untag', attributes: { ...labels, name: id } }
    for (let count = 0; count < names.length; count += 1) this.#events?.emit(untag)
    if (deletesImage) this.#events?.emit({ ...event, action: 'delete', attributes: { name: id } })
  }

  /** Like {@link emitRemoval}, for images that were deleted along with these names. */
  async emitRemovals(removed: ReadonlyMap<Digest, readonly string[]>): Promise<void> {
    for (const [digest, names] of removed)
      await this.emitRemoval(digest, { names, deletesImage: true })
  }

  async #find(image: string): Promise<ImageSummary | undefined> {
    const found = await this.#local.lookup(image)
    return found && (await this.#local.summary(found.digest))
  }
}

/** Returns the short form of a reference, with and without its tag or digest. */
function splitReference(reference: string): { readonly id: string; readonly name: string } {
  const parsed = isDigest(reference) ? undefined : tryParseReference(reference)
  if (parsed === undefined) return { id: reference, name: reference }
  const name = familiarName(parsed.name)
  return {
    id: parsed.digest ? `${name}@${parsed.digest}` : familiarName(canonicalTag(parsed)),
    name,
  }
}
