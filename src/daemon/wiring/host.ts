/** The start-up step that probes the kernel, and opens the daemon's handles on the host. */
import { allFinished } from '../../base/all-finished.ts'
import { loadNative, type NativeLoad } from '../../host/addon.ts'
import { bootClock } from '../../host/boot-clock.ts'
import type { KeeperConnection } from '../../host/keeper/keeper-connection.ts'
import { Keeper, describeKeeper } from '../../host/keeper/keeper.ts'
import { AddressWatch } from '../../network/address-watch.ts'
import { TaskDeadlines } from '../../runtime/task-deadlines.ts'
import type { LatestMembership } from '../../node/latest-membership.ts'
import { HostKernel } from '../../node/network/host-kernel.ts'
import { hostAddresses } from '../../setup/system/describe.ts'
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

interface HostParts {
  readonly membership: LatestMembership
  readonly kernel: Promise<HostKernel>
  readonly link: KeeperConnection | undefined
}

export async function probeKernel(
  { options, base, started, refs }: Startup,
  membership: LatestMembership,
): Promise<HostKernel> {
  const onRestored = async (): Promise<void> => void (await refs.localNetworks.get()?.repair())
  return started.use(await HostKernel.probe({ ...base, swarm: membership, onRestored }, options))
}

/** Connects to the keeper, and waits for the kernel's probes. */
export async function openHost(startup: Startup, parts: HostParts): Promise<Host> {
  const [kernel, handles] = await allFinished([parts.kernel, openHandles(startup, parts.link)])
  return { membership: parts.membership, kernel, ...handles }
}

async function openHandles(
  { options, base, started }: Startup,
  link: KeeperConnection | undefined,
): Promise<Omit<Host, 'membership' | 'kernel'>> {
  const { dataDirectory } = options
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
  return { native, addressWatch, keeper, keeperStatus: describeKeeper(found), deadlines }
}
