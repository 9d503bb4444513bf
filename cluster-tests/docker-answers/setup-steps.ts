/**
 * Setup steps that reproduce what happened to the recorded swarm between commands, keyed by the
 * number of the next command.
 */
import type { ReplayCluster } from './replay-cluster.ts'

/** Indexes of the managers in the list of daemons. */
const [FIRST, SECOND] = [0, 2]

export const SETUP_STEPS: ReadonlyMap<number, (cluster: ReplayCluster) => Promise<void>> = new Map([
  [92, (cluster: ReplayCluster) => cluster.createVolume()],
  [430, (cluster: ReplayCluster) => cluster.labelNodes()],
  [440, (cluster: ReplayCluster) => cluster.restart(SECOND)],
  [450, (cluster: ReplayCluster) => cluster.swarm.node(SECOND).kill()],
  [
    458,
    async (cluster: ReplayCluster) => {
      await cluster.restart(FIRST)
      await cluster.unlock(FIRST)
    },
  ],
  [
    460,
    async (cluster: ReplayCluster) => {
      await cluster.swarm.node(SECOND).start()
      await cluster.unlock(SECOND)
      await cluster.untilLeaderElected()
    },
  ],
  [461, (cluster: ReplayCluster) => cluster.swarm.node(SECOND).kill()],
])
