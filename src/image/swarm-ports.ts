/** What `image/` asks of the swarm; `daemon/` builds it from the replicated store. */
import type { Requester } from '../identity/requester.ts'
import type { Digest } from './oci/digest.ts'
import type { ImagePlatform } from './ports.ts'

/** An image that a manager has under a name. */
export interface ManagedImage {
  readonly digest: Digest
  readonly platforms: readonly ImagePlatform[]
  /** Grows when the name is given to another image. */
  readonly generation: number
}

/**
 * What names mean in the whole swarm. Names are in full: `docker.io/library/web:1`.
 * `daemon/` builds it from the replicated store.
 */
export interface SwarmNames {
  /** Whether managers define names: not outside a swarm, nor while an older release is in it. */
  readonly inForce: boolean
  /** The newest image that a manager has under `name`. */
  get(name: string): ManagedImage | undefined
  /** @throws RESOURCE_EXHAUSTED when these names cannot be given here: the swarm has too many */
  assertRoom(names: Iterable<string>): void
  /**
   * Tells the swarm which names images have here, if this is a manager. Returns whether it knows;
   * else it is told when that is possible. `asker` gave or took names.
   */
  publish(asker?: Requester): Promise<boolean>
  /**
   * Ends what nodes that are no managers any more have left under `names`; returns whether there
   * was something. @throws NO_LEADER, TIMED_OUT
   */
  clear(names: readonly string[], asker?: Requester): Promise<boolean>
}

/** Outside a swarm. */
export const NO_SWARM_NAMES: SwarmNames = {
  inForce: false,
  get: () => undefined,
  assertRoom: () => undefined,
  publish: () => Promise.resolve(true),
  clear: () => Promise.resolve(false),
}

/** What other nodes need of this one. `daemon/` builds it from the replicated store. */
export interface ImageAccess {
  /** How far the store is that decides; questions to other nodes carry it. */
  readonly index: number
  /** References of the images that `nodeId` may fetch; undefined: it may fetch all there are. */
  neededBy(nodeId: string): ReadonlySet<string> | undefined
  /** Resolves when the store is as far as `index`, or that takes too long. */
  reach(index: number): Promise<void>
  /** Whether some nodes may lack the `layerTransfer` feature and can only request blobs. */
  readonly needsBlobs: boolean
}

/** Outside a swarm nobody asks. */
export const OPEN_ACCESS: ImageAccess = {
  index: 0,
  neededBy: () => undefined,
  reach: () => Promise.resolve(),
  needsBlobs: false,
}
