/** The interface of the policy that decides whether a node may pull an image on its own. */

/**
 * Where an image with a short name, such as `nginx:1`, may come from if no node has it.
 * - `hub`: from a mirror or Docker Hub, unless its repository is local to the swarm.
 * - `swarm`: from nowhere else.
 * - `legacy`: from a mirror, as in release 0.2.0, even if its repository is local to the swarm.
 */
export type ShortNameLookup = 'hub' | 'swarm' | 'legacy'

/** The registries that a node may ask for an image on its own. */
export interface PullDecision {
  readonly sources: 'all' | 'mirrors' | 'none'
  /** Why the image's own registry is not asked, if the user may expect it to be. */
  readonly reason?: string
  /** Set if only this node is barred from pulling. */
  readonly peersMayPull?: boolean
}

/** Implemented by `image/pull-policy.ts`. */
export interface ImagePullPolicy {
  decide(reference: string, lookup: ShortNameLookup | undefined): PullDecision
  /** Whether the repository of `reference` was ever named in the swarm, other than by a pull. */
  isLocal(reference: string): boolean
}
