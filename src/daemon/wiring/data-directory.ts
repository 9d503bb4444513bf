/** The first start-up step. Nothing may change the host until the data directory is locked. */
import type { KeeperConnection } from '../../host/keeper/keeper-connection.ts'
import { connectToKeeper } from '../../host/keeper/keeper.ts'
import { wasStartedOnTrial } from '../../host/launch-variables.ts'
import { declareUnmanagedDevices } from '../../network/unmanaged-devices.ts'
import { lockDataDirectory } from '../../setup/data-directory/data-lock.ts'
import { adoptDataDirectory } from '../../setup/data-directory/data-version.ts'
import { isServiceUnit } from '../../setup/system/service-unit.ts'
import type { Startup } from './startup.ts'

/** Locks and checks the data directory. Returns the connection to its keeper, if one is running. */
export async function claimDataDirectory({
  options,
  base,
  started,
}: Startup): Promise<KeeperConnection | undefined> {
  const { dataDirectory } = options
  const link = await connectToKeeper(dataDirectory)
  started.defer(() => link?.destroy())
  const lock = await lockDataDirectory(dataDirectory)
  started.defer(() => lock.release())
  await adoptDataDirectory(dataDirectory, { isOnTrial: wasStartedOnTrial() })
  await started.use(base.cleanUps).resume()
  if (await isServiceUnit()) {
    const { startShutdownUnit } = await import('../../setup/system/shutdown-unit.ts')
    await startShutdownUnit(base.log, dataDirectory)
  }
  if (process.geteuid?.() === 0) await declareUnmanagedDevices(base.log)
  return link
}
