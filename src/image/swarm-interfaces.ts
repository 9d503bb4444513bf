/** The swarm state that `image/` depends on. `daemon/` builds it from the replicated store. */
import type { Requester } from '../identity/requester.ts'
import type { Digest } from './oci/digest.ts'
import type { ImagePlatform } from './interfaces.ts'

/** A named image that is stored on a manager. */
export interface ManagedImage {
  readonly digest: Digest
  readonly platforms: readonly ImagePlatform[]
  /** Increases whenever the name is assigned to a different image. */
  readonly generation: number
}

/** Swarm-wide image names, in canonical form: `docker.io/library/web:1`. */
export interface SwarmNames {
  /**
   * Whether the managers define image names for the whole swarm. False outside a swarm, and while
   * any node runs an older release.
   */
  readonly isEnabled: boolean
  /** Returns the newest image with this name on any manager. */
  get(name: string): ManagedImage | undefined
  /** @throws RESOURCE_EXHAUSTED if assigning these names would exceed the swarm's limit */
  assertCapacity(names: Iterable<string>): void
  /**
   * Publishes this node's local repositories and, on a manager, its image names. Returns false if
   * the swarm could not be updated, in which case they are published as soon as possible.
   * `requester` identifies the user who added or removed names.
   */
  publish(requester?: Requester): Promise<boolean>
  /**
   * Removes the entries that former managers left under `names`, and returns whether there were
   * any.
   * @throws NO_LEADER, TIMED_OUT
   */
  clear(names: readonly string[], requester?: Requester): Promise<boolean>
}

/** The implementation for a node outside a swarm. */
export const NO_SWARM_NAMES: SwarmNames = {
  isEnabled: false,
  get: () => undefined,
  assertCapacity: () => undefined,
  publish: () => Promise.resolve(true),
  clear: () => Promise.resolve(false),
}

/** The swarm's part in deciding whether a node may pull an image (`pull-policy.ts`). */
export interface SwarmPullRules {
  readonly isOffline: boolean
  /** Whether the swarm cannot record any more local repositories, so that all count as local. */
  readonly isFull: boolean
  /** Whether any node has ever named an image in a repository, such as `docker.io/library/web`. */
  isLocal(repository: string): boolean
  /**
   * Returns a service that uses the canonical `name` and may not take it from Docker Hub. If the
   * image were pulled for another purpose, that service would find it on a node and run it.
   */
  serviceReserving(name: string): string | undefined
}

/** The implementation for a node outside a swarm. */
export const NO_PULL_RULES: SwarmPullRules = {
  isOffline: false,
  isFull: false,
  isLocal: () => false,
  serviceReserving: () => undefined,
}

/** Decides which images other nodes may fetch from this one. */
export interface ImageAccess {
  /**
   * This node's current index in the replicated store, on which access decisions are based.
   * Requests to peers include this index.
   */
  readonly index: number
  /** Returns the references that `nodeId` may fetch, or undefined if it may fetch every image. */
  neededBy(nodeId: string): ReadonlySet<string> | undefined
  /** Resolves when the replicated store has caught up to `index`, or after a timeout. */
  waitForIndex(index: number): Promise<void>
  /** Whether some nodes may lack the `layerTransfer` feature and can only request blobs. */
  readonly needsBlobs: boolean
}

/** The implementation for a node outside a swarm, which receives no peer requests. */
export const OPEN_ACCESS: ImageAccess = {
  index: 0,
  neededBy: () => undefined,
  waitForIndex: () => Promise.resolve(),
  needsBlobs: false,
}
