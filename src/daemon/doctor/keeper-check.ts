/** Checks that the keeper (`host/keeper/keeper.ts`) can run here by starting and stopping one. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { silentLogger } from '../../base/log.ts'
import { loadNative } from '../../host/addon.ts'
import { Keeper, stopKeeper } from '../../host/keeper/keeper.ts'
import { pass, warn } from './finding.ts'
import type { Check, Finding } from './finding.ts'

const NAME = 'keeper'

export const keeperCheck: Check = { name: NAME, run: checkKeeper }

async function checkKeeper(): Promise<Finding> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-doctor-'))
  try {
    const found = await Keeper.open({ load: loadNative(), log: silentLogger }, directory)
    if (found.type === 'absent') {
      const message = `${found.reason}; containers cannot resolve names while the daemon is down`
      return warn(
        NAME,
        message,
        'install a C compiler (apt install gcc libc6-dev), then run npm rebuild',
      )
    }
    await found.keeper.close()
    await stopKeeper(directory)
    return pass(NAME, 'DNS and the API socket stay available while the daemon is down')
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}
