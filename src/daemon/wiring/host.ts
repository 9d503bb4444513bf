/** The first start-up step: the data directory and the daemon's handles on the host. */
import { loadNative, type NativeLoad } from '../../host/addon.ts'
import { bootClock } from '../../host/boot-clock.ts'
import { Keeper, connectToKeeper, describeKeeper } from '../../host/keeper/keeper.ts'
import { wasStartedOnTrial } from '../../host/launch-variables.ts'
import { declareUnmanagedDevices } from '../../network/unmanaged-devices.ts'
import { AddressWatch } from '../../network/address-watch.ts'
import { TaskDeadlines } from '../../runtime/task-deadlines.ts'
import { LatestMembership } from '../../node/latest-membership.ts'
import { HostKernel } from '../../node/network/host-kernel.ts'
import { lockDataDirectory } from '../../setup/data-directory/data-lock.ts'
import { adoptDataDirectory } from '../../setup/data-directory/data-version.ts'
import { hostAddresses } from '../../setup/system/describe.ts'
import { isServiceUnit } from '../../setup/system/service-unit.ts'
import type { Startup } from './startup.ts'

export interface Host {
  readonly membership: LatestMembership
  readonly kernel: HostKernel
  readonly native: NativeLoad
  readonly addressWatch: AddressWatch
  /** Undefined if this node runs without a keeper. */
  readonly keeper: Keeper | undefined
  /** The keeper's status as the API reports it. */
  readonly keeperStatus: ReturnType<typeof describeKeeper>
  readonly deadlines: TaskDeadlines
}

/** Locks and checks the data directory, probes the kernel and connects to the keeper. */
export async function openHost({ options, base, started, refs }: Startup): Promise<Host> {
  const { dataDirectory } = options
  const link = await connectToKeeper(dataDirectory)
  started.defer(() => link?.destroy())
  const lock = await lockDataDirectory(dataDirectory)
  started.defer(() => lock.release())
  await adoptDataDirectory(dataDirectory, { isOnTrial: wasStartedOnTrial() })
  if (await isServiceUnit()) {
    const { startShutdownUnit } = await import('../../setup/system/shutdown-unit.ts')
    await startShutdownUnit(base.log, dataDirectory)
  }

  if (process.geteuid?.() === 0) await declareUnmanagedDevices(base.log)
  const membership = new LatestMembership()
  const onRestored = async (): Promise<void> => void (await refs.localNetworks.get()?.repair())
  const kernel = started.use(
    await HostKernel.probe({ ...base, swarm: membership, onRestored }, options),
  )
  const native = loadNative()
  if (native.type === 'absent') base.log.warn({ err: native.reason }, 'running without the addon')
  const addressWatch = started.use(
    await AddressWatch.open({ ...base, read: hostAddresses }, native),
  )

  const found = await Keeper.open({ load: native, log: base.log, link }, dataDirectory)
  const keeper = found.type === 'running' ? found.keeper : undefined
  if (keeper !== undefined) started.defer(() => keeper.close())
  const clock = bootClock(base.clock, native)
  const deadlines = started.use(await TaskDeadlines.open({ ...base, clock, keeper }, dataDirectory))
  const keeperStatus = describeKeeper(found)
  return { membership, kernel, native, addressWatch, keeper, keeperStatus, deadlines }
}
