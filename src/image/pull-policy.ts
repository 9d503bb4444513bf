/**
 * Decides whether this node may ask a registry for an image on its own. An explicit pull, push or
 * login is always allowed.
 *
 * A short name such as `shop/app:2` is ambiguous: it may be an image on Docker Hub, or one that the
 * user is about to build. Someone else's image must never run in place of the user's, so a
 * repository that was ever named in the swarm is not looked up outside, whatever the tag.
 */
import { registryHost } from '../formats/image-registry.ts'
import { canonicalTag, familiarName, tryParseReference } from './oci/reference.ts'
import type { ImageReference } from './oci/reference.ts'
import type { ImagePullPolicy, PullDecision, ShortNameLookup } from './policy-interfaces.ts'
import type { TagTable } from './storage/tag-table.ts'
import type { SwarmPullRules } from './swarm-interfaces.ts'

interface PolicyComponents {
  readonly tags: Pick<TagTable, 'localRepositories'>
  readonly rules: SwarmPullRules
}

interface PolicyOptions {
  readonly isOffline?: boolean | undefined
  readonly registries?: { readonly mirrors: readonly string[] } | undefined
}

export class PullPolicy implements ImagePullPolicy {
  readonly #components: PolicyComponents
  readonly #options: PolicyOptions

  constructor(components: PolicyComponents, options: PolicyOptions) {
    this.#components = components
    this.#options = options
  }

  decide(reference: string, lookup: ShortNameLookup | undefined): PullDecision {
    const decision = this.#decideByName(reference, lookup)
    if (decision.sources === 'none') return decision
    if (this.#components.rules.isOffline) {
      const reason = 'the swarm is offline (skein swarm update --offline=false)'
      return { sources: 'none', reason: `no registry is asked because ${reason}` }
    }
    if (this.#options.isOffline !== true) return decision
    const reason = 'no registry is asked because this node runs with --offline'
    return { sources: 'none', reason, peersMayPull: true }
  }

  isLocal(reference: string): boolean {
    const { tags, rules } = this.#components
    const name = tryParseReference(reference)?.name
    return name !== undefined && (tags.localRepositories().has(name) || rules.isLocal(name))
  }

  get #hasMirrors(): boolean {
    return (this.#options.registries?.mirrors.length ?? 0) > 0
  }

  #decideByName(reference: string, lookup: ShortNameLookup | undefined): PullDecision {
    const parsed = tryParseReference(reference)
    // An image ID parses as the tag of a repository named `sha256`.
    if (parsed === undefined || reference.startsWith('sha256:')) return { sources: 'none' }
    if (registryHost(reference) !== undefined) return { sources: 'all' }
    const sources = this.#hasMirrors ? 'mirrors' : 'none'
    if (lookup === 'legacy') return { sources }
    const { rules } = this.#components
    // This digest belongs to an image of the user's, so Docker Hub is not mentioned.
    if (lookup === 'swarm' && parsed.digest !== undefined) return { sources: 'none' }
    if (lookup === 'swarm' || this.isLocal(reference)) {
      const cause = rules.isFull
        ? 'the swarm has too many image names of its own to keep track of'
        : `an image named ${familiarName(parsed.name)} was loaded, built or tagged in this swarm`
      return { sources: 'none', reason: explain(parsed, cause) }
    }
    if (lookup === undefined) return { sources }
    const service = rules.serviceReserving(canonicalTag(parsed))
    if (service === undefined) return { sources: 'all' }
    const cause = `service ${service} expects this image from the swarm`
    return { sources, reason: explain(parsed, cause) }
  }
}

function explain(reference: ImageReference, cause: string): string {
  const { name, digest } = reference
  // Pulling the tag would not help a pinned service, and could replace the user's own image.
  const wanted = digest === undefined ? canonicalTag(reference) : `${name}@${digest}`
  const advice = `to use its image, run on a manager: skein image pull ${wanted}`
  return `Docker Hub is not asked because ${cause}; ${advice}`
}
