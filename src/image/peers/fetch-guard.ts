/**
 * Decides what other nodes may fetch here: managers everything, a worker what its tasks run. So a
 * captured worker learns nothing of the images, and the variables in them, that run elsewhere.
 *
 * A task may be newer than this node's replica. The question says how far the asking node's is, and
 * a refusal waits until this one is as far.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { Digest } from '../oci/digest.ts'
import { blobsOf, readImageTree } from '../oci/image-tree.ts'
import type { LocalImages } from '../storage/local-images.ts'
import type { NameLookup } from '../name-lookup.ts'
import type { ImageAccess } from '../swarm-ports.ts'
import { maybeReference } from '../oci/reference.ts'

/** What the guard looks at. */
export interface GuardParts {
  readonly content: ContentStore
  readonly local: LocalImages
  readonly lookup: NameLookup
  readonly access: ImageAccess
}

/** One question of a peer. */
interface FetchQuestion {
  readonly digest: Digest
  /** How far the peer's replica is; older releases do not say. */
  readonly index?: number | undefined
}

/** What is known to be below an image's digest. */
interface Below {
  readonly digests: ReadonlySet<Digest>
  /** Documents that may come and lead to more. */
  readonly absent: readonly Digest[]
}

/** Images whose content is remembered; then all are forgotten. */
const REMEMBERED_MAX = 256

/** Stands before all content of this node. */
export class FetchGuard {
  readonly #parts: GuardParts
  readonly #below = new Map<Digest, Below>()

  constructor(parts: GuardParts) {
    this.#parts = parts
  }

  /** @throws PERMISSION_DENIED when the node `nodeId` has no task that needs the blob */
  async assertMayFetch(nodeId: string, { digest, index = 0 }: FetchQuestion): Promise<void> {
    const { access } = this.#parts
    if (await this.#mayFetch(nodeId, digest)) return
    if (index > access.index) {
      await access.reach(index)
      if (await this.#mayFetch(nodeId, digest)) return
    }
    const why =
      index > access.index
        ? 'the node that has it is cut off from the leader and does not know the task that needs it'
        : 'a worker gets only images that its tasks run, and none of them runs this one'
    throw new SwarmError('PERMISSION_DENIED', why)
  }

  async #mayFetch(nodeId: string, digest: Digest): Promise<boolean> {
    const references = this.#parts.access.neededBy(nodeId)
    if (references === undefined) return true
    const roots = await this.#rootsOf(references)
    if (roots.has(digest)) return true
    for (const root of roots) if ((await this.#digestsBelow(root)).has(digest)) return true
    return false
  }

  async #rootsOf(references: ReadonlySet<string>): Promise<ReadonlySet<Digest>> {
    const { lookup, local } = this.#parts
    const all = [...lookup.withDigests(references)]
    const pinned = all.flatMap((reference) => maybeReference(reference)?.digest ?? [])
    const others = all.filter((reference) => maybeReference(reference)?.digest === undefined)
    return new Set([...pinned, ...(await local.meant(others))])
  }

  async #digestsBelow(root: Digest): Promise<ReadonlySet<Digest>> {
    const { content } = this.#parts
    const known = this.#below.get(root)
    if (known !== undefined && !known.absent.some((one) => content.has(one))) return known.digests
    const found = await this.#walk(root)
    if (this.#below.size >= REMEMBERED_MAX) this.#below.clear()
    this.#below.set(root, found)
    return found.digests
  }

  async #walk(root: Digest): Promise<Below> {
    const { content } = this.#parts
    if (!content.has(root)) return { digests: new Set(), absent: [root] }
    try {
      const { indexes, images, absent } = await readImageTree(content, root)
      const missing = absent.map((one) => one.digest)
      const layers = images.flatMap(({ config }) => config.rootfs.diff_ids)
      const digests = new Set([...indexes, ...images.flatMap(blobsOf), ...layers, ...missing])
      return { digests, absent: missing }
    } catch (error) {
      // Whoever needs a damaged image gets it from another node.
      if (!isSwarmError(error)) throw error
      return { digests: new Set(), absent: [root] }
    }
  }
}
