/** Reports whether `skein swarm upgrade --release` can replace the running daemon's executable. */
import { findObstacle, readLaunch } from '../trials/launch.ts'
import { lockHolder } from '../data-directory/data-lock.ts'
import { pass, warn, type Check, type Finding } from './finding.ts'

const NAME = 'upgrades'

export function upgradeCheck(dataDirectory: string): Check {
  return { name: NAME, run: () => checkUpgrades(dataDirectory) }
}

async function checkUpgrades(dataDirectory: string): Promise<Finding> {
  const daemon = await lockHolder(dataDirectory)
  if (daemon === undefined) return pass(NAME, 'not checked, because the daemon is not running')
  const launch = await readLaunch(daemon.pid)
  const obstacle = await findObstacle(launch)
  if (obstacle === undefined) {
    return pass(NAME, 'this node can upgrade itself, and roll back if that fails')
  }
  const message = `this node cannot upgrade itself: ${obstacle.problem}`
  // Installing with npm or git is a choice, so it is not worth a warning.
  if (launch.kind !== 'executable') return pass(NAME, `${message}; ${obstacle.advice}`)
  return warn(NAME, message, obstacle.advice)
}
