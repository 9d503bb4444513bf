/**
 * Events that happened to the recorded swarm between commands, keyed by the number of the next
 * command.
 */
import type { Lab } from './lab.ts'

/** Indexes of the managers in the list of daemons. */
const [FIRST, SECOND] = [0, 2]

export const HISTORY: ReadonlyMap<number, (lab: Lab) => Promise<void>> = new Map([
  [92, (lab: Lab) => lab.createVolume()],
  [430, (lab: Lab) => lab.labelNodes()],
  [440, (lab: Lab) => lab.restart(SECOND)],
  [450, (lab: Lab) => lab.swarm.node(SECOND).kill()],
  [
    458,
    async (lab: Lab) => {
      await lab.restart(FIRST)
      await lab.unlock(FIRST)
    },
  ],
  [
    460,
    async (lab: Lab) => {
      await lab.swarm.node(SECOND).start()
      await lab.unlock(SECOND)
      await lab.untilLeaderElected()
    },
  ],
  [461, (lab: Lab) => lab.swarm.node(SECOND).kill()],
])
