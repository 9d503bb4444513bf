/**
 * Checks that the keeper (`host/keeper/keeper.ts`) can run here by starting and stopping one, and
 * that the data directory's own keeper can enforce leases.
 */
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { silentLogger } from '../../base/log.ts'
import { BUILD_ADDON, loadNative } from '../../host/addon.ts'
import { Keeper, diagnoseKeeper, stopKeeper } from '../../host/keeper/keeper.ts'
import { pass, warn, type Check, type Finding } from './finding.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

const NAME = 'keeper'

/** The consequence of a problem that prevents the keeper from killing tasks. */
export const NO_LEASES = 'this node cannot run services with skein.partition=single'

export function keeperCheck(dataDirectory: string): Check {
  return { name: NAME, run: () => checkKeeper(dataDirectory) }
}

async function checkKeeper(dataDirectory: string): Promise<Finding> {
  const problem = await diagnoseKeeper(dataDirectory)
  if (problem !== undefined) {
    const advice = 'kill the skein-keeper process with SIGKILL, then restart the daemon'
    return warn(NAME, `${problem}, so ${NO_LEASES}`, advice)
  }
  const directory = await mkdtemp(join(tmpdir(), 'skein-doctor-'))
  try {
    const found = await Keeper.open({ load: loadNative(), log: silentLogger }, directory)
    if (found.type === 'absent') {
      const noNames = 'containers cannot resolve names while the daemon is down'
      const message = `${found.reason}; ${noNames}, and ${NO_LEASES}`
      return warn(NAME, message, BUILD_ADDON)
    }
    await found.keeper.close()
    await stopKeeper(directory)
    return pass(NAME, 'DNS and the API socket stay available while the daemon is down')
  } finally {
    await removeTree(directory)
  }
}
