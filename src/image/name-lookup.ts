/**
 * Resolves image names. If the swarm's managers have an image with the name, every node uses that
 * image. Otherwise the name resolves to the image most recently tagged with it on any responding
 * node. A name is "learned" if a node has it only because it fetched an image under that name. A
 * learned name may be stale, so it is used only when no other node responds.
 */
import { ignoreCode } from '../base/errors.ts'
import type { Digest } from './oci/digest.ts'
import { imageNotFound } from '../formats/missing-image.ts'
import type { LocalImage, LocalImages } from './storage/local-images.ts'
import type { PeerFetcher } from './peers/peer-fetcher.ts'
import type { PeerResolution } from './peers/peer-protocol.ts'
import type { ImagePlatform, RemoteDescriptor } from './interfaces.ts'
import type { ManagedImage, SwarmNames } from './swarm-interfaces.ts'
import { canonicalTag, tryParseReference, parseReference } from './oci/reference.ts'
import type { TagTarget } from './storage/tag-table.ts'

interface LookupComponents {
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
  /**
   * Set if no manager has an image with this name. Identifies the node that resolved the name, if
   * known.
   */
  readonly origin?: { readonly nodeId?: string }
  /** True if the name is only known from an earlier fetch, and no responding node assigned it. */
  readonly isLearned?: boolean
  /** Set if a registry resolved the reference. */
  readonly manifest?: RemoteDescriptor
  /** The registry that resolved a short name. */
  readonly source?: string
}

const NEVER_ABORTED = new AbortController().signal

export class NameLookup {
  readonly #components: LookupComponents

  constructor(components: LookupComponents) {
    this.#components = components
  }

  /** Returns the managers' image for `reference`, if `reference` is a name. */
  findManaged(reference: string): ManagedImage | undefined {
    const parsed = tryParseReference(reference)
    if (parsed === undefined || parsed.digest !== undefined) return undefined
    return this.#components.names.get(canonicalTag(parsed))
  }

  /**
   * Returns `references`, plus a copy of each that is pinned to the digest of the managers' image.
   */
  withDigests(references: Iterable<string>): ReadonlySet<string> {
    const all = [...references]
    const digests = all.flatMap((reference) => {
      const found = this.findManaged(reference)
      return found === undefined ? [] : [`${reference}@${found.digest}`]
    })
    return new Set([...all, ...digests])
  }

  /**
   * Resolves `reference` to the image that this node should fetch and unpack.
   * @throws NOT_FOUND, UNAVAILABLE, INVALID_ARGUMENT
   */
  async resolveTarget(reference: string, signal?: AbortSignal): Promise<TagTarget> {
    const pinned = tryParseReference(reference)?.digest
    if (pinned !== undefined) return { digest: pinned, generation: 0 }
    const managed = this.findManaged(reference)
    if (managed !== undefined) return managed
    const localImage = await this.#components.local.lookup(reference)
    if (localImage !== undefined && localImage.tag?.isLearned !== true)
      return { digest: localImage.digest, generation: 0 }
    const peerResult = await this.#queryPeers(reference, localImage, signal)
    if (peerResult !== undefined && isNewer(peerResult, localImage)) return peerResult
    if (localImage !== undefined)
      return { digest: localImage.digest, generation: localImage.tag?.generation ?? 0 }
    // Parse the reference so that a malformed one fails with INVALID_ARGUMENT, not NOT_FOUND.
    parseReference(reference)
    throw imageNotFound(`image "${reference}"`)
  }

  /**
   * Returns undefined if no responding node knows the reference.
   * @throws UNAVAILABLE
   */
  async resolve(reference: string, signal?: AbortSignal): Promise<Resolution | undefined> {
    const managed = this.findManaged(reference)
    if (managed !== undefined) return managed
    const { local, names } = this.#components
    const localImage = await local.lookup(reference)
    const peerResult = await this.#queryPeers(reference, localImage, signal)
    if (peerResult !== undefined && isNewer(peerResult, localImage)) {
      const { digest, platforms, from, isLearned } = peerResult
      return { digest, platforms, isLearned, ...(names.isEnabled && { origin: { nodeId: from } }) }
    }
    if (localImage === undefined) return undefined
    const isLearned = localImage.tag?.isLearned === true
    return {
      digest: localImage.digest,
      isLearned,
      ...(names.isEnabled && isLearned && { origin: {} }),
    }
  }

  /** Returns the image that `name` currently refers to, according to the peers that respond. */
  async latest(name: string): Promise<TagTarget | undefined> {
    const managed = this.#components.names.get(name)
    if (managed !== undefined) return managed
    return await this.#tryQueryPeers(name, NEVER_ABORTED)
  }

  /**
   * Queries peers for `reference`. Unreachable peers are not an error if this node can resolve the
   * reference itself.
   */
  async #queryPeers(
    reference: string,
    localImage: LocalImage | undefined,
    signal: AbortSignal = NEVER_ABORTED,
  ): Promise<PeerResolution | undefined> {
    if (localImage === undefined) return await this.#components.fetcher?.resolve(reference, signal)
    // An ID or a digest identifies the same image on every node.
    return localImage.tag === undefined ? undefined : await this.#tryQueryPeers(reference, signal)
  }

  async #tryQueryPeers(
    reference: string,
    signal: AbortSignal,
  ): Promise<PeerResolution | undefined> {
    return await this.#components.fetcher
      ?.resolve(reference, signal, true)
      .catch(ignoreCode('UNAVAILABLE'))
  }
}

/** Whether a peer's result takes precedence over the local one. */
function isNewer(peerResult: PeerResolution, localImage: LocalImage | undefined): boolean {
  if (localImage?.tag === undefined) return localImage === undefined
  if (peerResult.isLearned !== localImage.tag.isLearned) return localImage.tag.isLearned
  return peerResult.generation > localImage.tag.generation
}
