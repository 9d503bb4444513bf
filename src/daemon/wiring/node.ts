import type { Engine } from './engine.ts'
import type { Host } from './host.ts'
import type { Cluster } from './swarm.ts'

/** The components that are built before the API. */
export interface NodeComponents extends Cluster {
  readonly host: Host
  readonly engine: Engine
}
