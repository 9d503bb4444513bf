/**
 * Resolves image names. The image that the swarm's managers hold under a name wins on every node.
 * If they hold none, the name resolves to the latest image that any responding node assigned it to.
 * A name that a node only learned by fetching may be stale, so it is used only when no other node
 * responds.
 */
import { isSwarmError } from '../base/errors.ts'
import type { Digest } from './oci/digest.ts'
import { notFound } from './image-fetch.ts'
import type { LocalImage, LocalImages } from './storage/local-images.ts'
import type { PeerResolution, PeerFetcher } from './peers/peer-fetcher.ts'
import type { ImagePlatform, RemoteDescriptor } from './ports.ts'
import type { ManagedImage, SwarmNames } from './swarm-ports.ts'
import { canonicalTag, maybeReference, parseReference } from './oci/reference.ts'
import type { Target } from './storage/tag-table.ts'

interface LookupParts {
  readonly local: LocalImages
  readonly names: SwarmNames
  /** Undefined if there are no peers. */
  readonly fetcher: PeerFetcher | undefined
}

/** The result of resolving a reference, for callers that identify an image without running it. */
export interface Resolution {
  readonly digest: Digest
  /** If undefined, the platforms are those of this node's copy. */
  readonly platforms?: readonly ImagePlatform[]
  /** Set if no manager holds the name. Identifies the node that resolved it, if known. */
  readonly origin?: { readonly nodeId?: string }
  /** True if no node assigned the name, so the nodes that know it learned it by fetching. */
  readonly isLearned?: boolean
  /** Set if a registry resolved the reference. */
  readonly manifest?: RemoteDescriptor
}

const NEVER = new AbortController().signal

export class NameLookup {
  readonly #parts: LookupParts

  constructor(parts: LookupParts) {
    this.#parts = parts
  }

  /** Returns the image that managers hold under `reference`, if `reference` is a name. */
  managed(reference: string): ManagedImage | undefined {
    const parsed = maybeReference(reference)
    if (parsed === undefined || parsed.digest !== undefined) return undefined
    return this.#parts.names.get(canonicalTag(parsed))
  }

  /** Returns `references` plus each one pinned to the digest that managers hold for it. */
  withDigests(references: Iterable<string>): ReadonlySet<string> {
    const all = [...references]
    const digests = all.flatMap((reference) => {
      const found = this.managed(reference)
      return found === undefined ? [] : [`${reference}@${found.digest}`]
    })
    return new Set([...all, ...digests])
  }

  /**
   * Resolves the image to prepare.
   * @throws NOT_FOUND, UNAVAILABLE, INVALID_ARGUMENT
   */
  async target(reference: string, signal?: AbortSignal): Promise<Target> {
    const pinned = maybeReference(reference)?.digest
    if (pinned !== undefined) return { digest: pinned, generation: 0 }
    const managed = this.managed(reference)
    if (managed !== undefined) return managed
    const own = await this.#parts.local.lookup(reference)
    if (own !== undefined && own.tag?.isLearned !== true)
      return { digest: own.digest, generation: 0 }
    const theirs = await this.#queryPeers(reference, own, signal)
    if (theirs !== undefined && isNewer(theirs, own)) return theirs
    if (own !== undefined) return { digest: own.digest, generation: own.tag?.generation ?? 0 }
    // A malformed reference is reported as such, not as an image that was not found.
    parseReference(reference)
    throw notFound(`image "${reference}"`)
  }

  /**
   * Returns undefined if no responding node knows the reference.
   * @throws UNAVAILABLE
   */
  async resolve(reference: string, signal?: AbortSignal): Promise<Resolution | undefined> {
    const managed = this.managed(reference)
    if (managed !== undefined) return managed
    const { local, names } = this.#parts
    const own = await local.lookup(reference)
    const theirs = await this.#queryPeers(reference, own, signal)
    if (theirs !== undefined && isNewer(theirs, own)) {
      const { digest, platforms, from, isLearned } = theirs
      return { digest, platforms, isLearned, ...(names.inForce && { origin: { nodeId: from } }) }
    }
    if (own === undefined) return undefined
    const isLearned = own.tag?.isLearned === true
    return { digest: own.digest, isLearned, ...(names.inForce && isLearned && { origin: {} }) }
  }

  /** Returns the image that `name` currently refers to, according to the peers that respond. */
  async latest(name: string): Promise<Target | undefined> {
    const managed = this.#parts.names.get(name)
    if (managed !== undefined) return managed
    return await this.#tryQueryPeers(name, NEVER)
  }

  /** Unreachable peers are not an error if this node can resolve the reference itself. */
  async #queryPeers(
    reference: string,
    own: LocalImage | undefined,
    signal: AbortSignal = NEVER,
  ): Promise<PeerResolution | undefined> {
    if (own === undefined) return await this.#parts.fetcher?.resolve(reference, signal)
    // An ID or a digest identifies the same image on every node.
    return own.tag === undefined ? undefined : await this.#tryQueryPeers(reference, signal)
  }

  async #tryQueryPeers(
    reference: string,
    signal: AbortSignal,
  ): Promise<PeerResolution | undefined> {
    try {
      return await this.#parts.fetcher?.resolve(reference, signal, true)
    } catch (error) {
      if (isSwarmError(error, 'UNAVAILABLE')) return undefined
      throw error
    }
  }
}

/** Whether a peer's answer takes precedence over this node's own. */
function isNewer(theirs: PeerResolution, own: LocalImage | undefined): boolean {
  if (own?.tag === undefined) return own === undefined
  if (theirs.isLearned !== own.tag.isLearned) return own.tag.isLearned
  return theirs.generation > own.tag.generation
}
