/**
 * Controls what other nodes may fetch from this one. Managers may fetch everything, and workers
 * only the images of their tasks. A compromised worker therefore learns nothing about images that
 * run elsewhere, or the environment variables in them.
 *
 * A task may be newer than this node's replica of the store. Each request carries the requester's
 * store index, and this node catches up to it before denying the request.
 *
 * A layer can also belong to an image whose documents this node lacks and may not see. If a node at
 * the same site asks for such a layer, a manager confirms which of its images contains it.
 */
import { BoundedMap } from '../../base/bounded-map.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { Digest } from '../oci/digest.ts'
import { blobsOf, readImageTree } from '../oci/image-tree.ts'
import type { LocalImages } from '../storage/local-images.ts'
import type { NameLookup } from '../name-lookup.ts'
import type { ImageAccess } from '../swarm-interfaces.ts'
import { tryParseReference } from '../oci/reference.ts'

export interface GuardComponents {
  readonly content: ContentStore
  readonly local: LocalImages
  readonly lookup: NameLookup
  readonly access: ImageAccess
  /** Asks a manager which image that a node may fetch contains `digest`. */
  readonly askManager?: (nodeId: string, digest: Digest) => Promise<Digest | undefined>
}

interface FetchRequest {
  readonly digest: Digest
  /** The index of the requester's store replica. Older releases do not send it. */
  readonly index?: number | undefined
}

/** The digests that an image is known to reference. */
interface ImageDigests {
  readonly digests: ReadonlySet<Digest>
  /** Missing documents, which may add more digests when they arrive. */
  readonly absent: readonly Digest[]
}

/** Number of images to cache. The cache is cleared when it is full. */
const CACHED_IMAGES_MAX = 256
const CONFIRMATIONS_MAX = 1_024

/** Authorises peer requests for this node's content. */
export class FetchGuard {
  readonly #components: GuardComponents
  readonly #cache = new Map<Digest, ImageDigests>()
  /** The image that a manager has found a digest in, by node ID and digest. */
  readonly #confirmations = new BoundedMap<string, Digest>(CONFIRMATIONS_MAX)

  constructor(components: GuardComponents) {
    this.#components = components
  }

  /** @throws PERMISSION_DENIED when the node `nodeId` has no task that needs the blob */
  async assertMayFetch(nodeId: string, { digest, index = 0 }: FetchRequest): Promise<void> {
    const { access } = this.#components
    if (await this.#mayFetch(nodeId, digest)) return
    if (index > access.index) {
      await access.waitForIndex(index)
      if (await this.#mayFetch(nodeId, digest)) return
    }
    const image = await this.#components.askManager?.(nodeId, digest)
    if (image !== undefined) {
      this.#confirmations.set(`${nodeId} ${digest}`, image)
      if (await this.#mayFetch(nodeId, digest)) return
    }
    const reason =
      index > access.index
        ? 'the node that has the image cannot reach the leader and has not seen the task yet'
        : 'a worker may only fetch the images of its own tasks, and none of them uses this image'
    throw new SwarmError('PERMISSION_DENIED', reason)
  }

  /** Returns an image that contains `digest`, among those that a worker needs. */
  async imageWith(nodeId: string, digest: Digest): Promise<Digest | undefined> {
    const roots = await this.#resolveRoots(this.#components.access.neededBy(nodeId) ?? new Set())
    if (roots.has(digest)) return digest
    const confirmed = this.#confirmations.get(`${nodeId} ${digest}`)
    if (confirmed !== undefined && roots.has(confirmed)) return confirmed
    for (const root of roots) if ((await this.#referencedDigests(root)).has(digest)) return root
    return undefined
  }

  async #mayFetch(nodeId: string, digest: Digest): Promise<boolean> {
    if (this.#components.access.neededBy(nodeId) === undefined) return true
    return (await this.imageWith(nodeId, digest)) !== undefined
  }

  async #resolveRoots(references: ReadonlySet<string>): Promise<ReadonlySet<Digest>> {
    const { lookup, local } = this.#components
    const all = [...lookup.withDigests(references)]
    const pinned = all.flatMap((reference) => tryParseReference(reference)?.digest ?? [])
    const unpinned = all.filter((reference) => tryParseReference(reference)?.digest === undefined)
    return new Set([...pinned, ...(await local.findMatching(unpinned))])
  }

  async #referencedDigests(root: Digest): Promise<ReadonlySet<Digest>> {
    const { content } = this.#components
    const cached = this.#cache.get(root)
    if (cached !== undefined && !cached.absent.some((entry) => content.has(entry)))
      return cached.digests
    const found = await this.#walk(root)
    if (this.#cache.size >= CACHED_IMAGES_MAX) this.#cache.clear()
    this.#cache.set(root, found)
    return found.digests
  }

  async #walk(root: Digest): Promise<ImageDigests> {
    const { content } = this.#components
    if (!content.has(root)) return { digests: new Set(), absent: [root] }
    try {
      const { indexes, images, absent } = await readImageTree(content, root)
      const missing = absent.map((entry) => entry.digest)
      const layers = images.flatMap(({ config }) => config.rootfs.diff_ids)
      const digests = new Set([...indexes, ...images.flatMap(blobsOf), ...layers, ...missing])
      return { digests, absent: missing }
    } catch (error) {
      // The image is damaged on this node. A peer that needs it will get it from another node.
      if (!isSwarmError(error)) throw error
      return { digests: new Set(), absent: [root] }
    }
  }
}
