import type { Lazy } from '../../base/lazy.ts'
import type { NodeReleases } from '../../features/releases/node-releases.ts'
import type { Engine } from './engine.ts'
import type { Host } from './host.ts'
import type { Cluster } from './swarm.ts'

/** The components that run this node's tasks. */
export interface RunningNode extends Cluster {
  readonly host: Host
  readonly engine: Engine
}

/** The components that are built before the API. */
export interface NodeComponents extends RunningNode {
  readonly releases: Lazy<NodeReleases>
}
