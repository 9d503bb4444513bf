/**
 * What an image's name means. What the swarm's managers have under it decides, on every node. Where
 * they have nothing, it is the latest image that any node was given under it, as far as peers
 * answer; a name that was only learned may be out of date, so it counts when nobody else answers.
 */
import { isSwarmError } from '../base/errors.ts'
import type { Digest } from './oci/digest.ts'
import { notFound } from './image-fetch.ts'
import type { LocalImage, LocalImages } from './storage/local-images.ts'
import type { PeerAnswer, PeerFetcher } from './peers/peer-fetcher.ts'
import type { ImagePlatform, RemoteDescriptor } from './ports.ts'
import type { ManagedImage, SwarmNames } from './swarm-ports.ts'
import { canonicalTag, maybeReference, parseReference } from './oci/reference.ts'
import type { Target } from './storage/tag-table.ts'

/** What the lookup asks. */
interface LookupParts {
  readonly local: LocalImages
  readonly names: SwarmNames
  /** Absent: there are no peers. */
  readonly fetcher: PeerFetcher | undefined
}

/** What a reference means, for those who want to name it rather than to run it. */
export interface Meaning {
  readonly digest: Digest
  /** Absent: those of this node's copy. */
  readonly platforms?: readonly ImagePlatform[]
  /** Present when no manager was given the name: whose word this is, as far as that is known. */
  readonly origin?: { readonly nodeId?: string }
  /** No node was given the name: those that know it have fetched the image. */
  readonly isLearned?: boolean
  /** Present when a registry says it. */
  readonly manifest?: RemoteDescriptor
}

const NEVER = new AbortController().signal

/** Looks names up. */
export class NameLookup {
  readonly #parts: LookupParts

  constructor(parts: LookupParts) {
    this.#parts = parts
  }

  /** What managers have under the name `reference`, if it is one. */
  managed(reference: string): ManagedImage | undefined {
    const parsed = maybeReference(reference)
    if (parsed === undefined || parsed.digest !== undefined) return undefined
    return this.#parts.names.get(canonicalTag(parsed))
  }

  /** `references`, and the digests that managers say they mean. */
  withDigests(references: Iterable<string>): ReadonlySet<string> {
    const all = [...references]
    const digests = all.flatMap((reference) => {
      const found = this.managed(reference)
      return found === undefined ? [] : [`${reference}@${found.digest}`]
    })
    return new Set([...all, ...digests])
  }

  /** Which image is to be made ready. @throws NOT_FOUND, UNAVAILABLE, INVALID_ARGUMENT */
  async target(reference: string, signal?: AbortSignal): Promise<Target> {
    const pinned = maybeReference(reference)?.digest
    if (pinned !== undefined) return { digest: pinned, generation: 0 }
    const managed = this.managed(reference)
    if (managed !== undefined) return managed
    const own = await this.#parts.local.lookup(reference)
    if (own !== undefined && own.tag?.isLearned !== true)
      return { digest: own.digest, generation: 0 }
    const theirs = await this.#askPeers(reference, own, signal)
    if (theirs !== undefined && isNewer(theirs, own)) return theirs
    if (own !== undefined) return { digest: own.digest, generation: own.tag?.generation ?? 0 }
    // A malformed reference is reported as such, not as an image that was not found.
    parseReference(reference)
    throw notFound(`image "${reference}"`)
  }

  /** Undefined: no node that answers knows the reference. @throws UNAVAILABLE */
  async meaning(reference: string, signal?: AbortSignal): Promise<Meaning | undefined> {
    const managed = this.managed(reference)
    if (managed !== undefined) return managed
    const { local, names } = this.#parts
    const own = await local.lookup(reference)
    const theirs = await this.#askPeers(reference, own, signal)
    if (theirs !== undefined && isNewer(theirs, own)) {
      const { digest, platforms, from, isLearned } = theirs
      return { digest, platforms, isLearned, ...(names.inForce && { origin: { nodeId: from } }) }
    }
    if (own === undefined) return undefined
    const isLearned = own.tag?.isLearned === true
    return { digest: own.digest, isLearned, ...(names.inForce && isLearned && { origin: {} }) }
  }

  /** The image that `name` has meant so far, as far as peers answer. */
  async latest(name: string): Promise<Target | undefined> {
    const managed = this.#parts.names.get(name)
    if (managed !== undefined) return managed
    return await this.#secondOpinion(name, NEVER)
  }

  /** When this node has an answer itself, the peers' silence is not an error. */
  async #askPeers(
    reference: string,
    own: LocalImage | undefined,
    signal: AbortSignal = NEVER,
  ): Promise<PeerAnswer | undefined> {
    if (own === undefined) return await this.#parts.fetcher?.resolve(reference, signal)
    // An id or a digest means the same everywhere.
    return own.tag === undefined ? undefined : await this.#secondOpinion(reference, signal)
  }

  async #secondOpinion(reference: string, signal: AbortSignal): Promise<PeerAnswer | undefined> {
    try {
      return await this.#parts.fetcher?.resolve(reference, signal, true)
    } catch (error) {
      if (isSwarmError(error, 'UNAVAILABLE')) return undefined
      throw error
    }
  }
}

/** Whether a peer's answer is to be preferred to this node's own. */
function isNewer(theirs: PeerAnswer, own: LocalImage | undefined): boolean {
  if (own?.tag === undefined) return own === undefined
  if (theirs.isLearned !== own.tag.isLearned) return own.tag.isLearned
  return theirs.generation > own.tag.generation
}
