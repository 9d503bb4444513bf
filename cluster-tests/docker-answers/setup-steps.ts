/**
 * Setup steps that reproduce what happened to the recorded swarm between commands, keyed by the
 * number of the next command.
 */
import type { ReplayCluster } from './replay-cluster.ts'

/** Indexes of the managers in the list of daemons. */
const [FIRST_MANAGER, SECOND_MANAGER] = [0, 2]

export const SETUP_STEPS: ReadonlyMap<number, (cluster: ReplayCluster) => Promise<void>> = new Map([
  [92, (cluster: ReplayCluster) => cluster.createVolume()],
  [430, (cluster: ReplayCluster) => cluster.labelNodes()],
  [440, (cluster: ReplayCluster) => cluster.restart(SECOND_MANAGER)],
  [450, (cluster: ReplayCluster) => cluster.swarm.node(SECOND_MANAGER).kill()],
  [
    458,
    async (cluster: ReplayCluster) => {
      await cluster.restart(FIRST_MANAGER)
      await cluster.unlock(FIRST_MANAGER)
    },
  ],
  [
    460,
    async (cluster: ReplayCluster) => {
      await cluster.swarm.node(SECOND_MANAGER).start()
      await cluster.unlock(SECOND_MANAGER)
      await cluster.untilLeaderElected()
    },
  ],
  [461, (cluster: ReplayCluster) => cluster.swarm.node(SECOND_MANAGER).kill()],
])
