/**
 * The third start-up step: swarm membership, and the services that run while the node is in a
 * swarm.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { isClockBehind } from '../../base/clock.ts'
import { enforcesNetworkRules } from '../../node/network/network-policy.ts'
import { Swarm } from '../../cluster/swarm.ts'
import type { TpmUnlock } from '../../cluster/tpm/tpm-unlock.ts'
import type { FormatLimit } from '../../cluster/upgrade/format-limit.ts'
import { RelayListener } from '../../containers/container-relay.ts'
import { isLowOnDisk } from '../../host/disk-space.ts'
import { fixedInterfaces } from '../../host/host-addresses.ts'
import type { Executor } from '../../runtime/executor.ts'
import { truncateReportText } from '../../store/report-limits.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import { assertFreeSpace } from '../../setup/data-directory/free-space.ts'
import { DATA_DIRECTORY_DEFAULT, JOIN_TOKEN_FILE_DEFAULT } from '../../setup/daemon-options.ts'
import { MemberHooks } from '../member-hooks.ts'
import type { MemberServices } from '../member-services.ts'
import { removeTasks } from '../../setup/purge.ts'
import { describeNode, hostAddresses } from '../../setup/system/describe.ts'
import { isHostStopping } from '../../setup/system/host-stopping.ts'
import type { Engine } from './engine.ts'
import type { Host } from './host.ts'
import type { Startup } from './startup.ts'
import { describeFeatures, type ApiFeature } from '../../api/feature.ts'

/** The components that run this node's tasks. */
export interface RunningNode {
  readonly host: Host
  readonly engine: Engine
  readonly swarm: Swarm<MemberServices>
  readonly relayListener: RelayListener
  readonly hooks: MemberHooks
}

/** Builds the swarm's components. They do nothing until {@link resumeSwarm} is called. */
export async function openSwarm(
  startup: Startup,
  host: Host,
  engine: Engine,
  features: readonly (ApiFeature & { readonly formatLimit?: FormatLimit | undefined })[],
): Promise<RunningNode> {
  const { options, base, started, refs } = startup
  const { dataDirectory } = options
  const { membership, kernel, keeper, deadlines, addressWatch } = host
  const relayListener = new RelayListener(refs.containerServer.get)
  const hooks = new MemberHooks()
  hooks.whileMember(({ store, loops }, running) =>
    running.use(loops.add(engine.devices.loop(store))),
  )
  const memberComponents = {
    ...base,
    ...engine,
    kernel,
    keeper,
    deadlines,
    addressWatch: addressWatch.immediate,
    relayListener,
    hooks,
  }
  const tpm = await openTpm(startup)
  const describe = nodeDescriber(startup, host, engine, tpm)
  const swarm = new Swarm<MemberServices>(
    {
      ...base,
      tpm,
      formatLimit: () => features.find(({ formatLimit }) => formatLimit)?.formatLimit,
      describe: (stored?: NodeDescription) =>
        Object.assign(describe(stored), describeFeatures(features)),
      onHostChange: (listener) => onHostChange({ ...base, ...host, ...engine, tpm }, listener),
      search: { isOnLink: options.discovery ?? true, seeds: options.seeds ?? [] },
      attach: async (member, addresses) => {
        const { MemberServices } = await import('../member-services.ts')
        membership.onAttach(member)
        return MemberServices.start(memberComponents, member, { dataDirectory, addresses })
      },
      abandonTasks: async (nodeId) => {
        membership.onAbandon(nodeId)
        await hooks.leave()
        engine.imageNames.onNotInSwarm()
        await removeTasks(engine.runtimes, dataDirectory)
        await engine.localNetworks.leaveSwarm()
        await engine.volumes.unmountUnused()
        await kernel.leaveOrWarn()
      },
      isHostStopping,
      assertSpace: () => assertFreeSpace(dataDirectory),
    },
    options,
  )
  started.defer(() => swarm.close())
  // The API socket is registered after the swarm and is therefore disposed of first, which releases
  // waiting tasks before the swarm closes.
  started.use(engine.apiSocket)
  return { host, engine, swarm, relayListener, hooks }
}

/** Resumes the membership stored in the data directory, if there is one, or starts to join. */
export async function resumeSwarm(
  { refs, options }: Startup,
  { swarm, host, engine, hooks }: RunningNode,
): Promise<void> {
  await swarm.resume().finally(() => engine.overlays.onOpened())
  refs.swarm.set(swarm)
  refs.tasks.set(() => swarm.attachment?.agent.tasks() ?? [])
  if (swarm.status().state === 'inactive') {
    await hooks.leave()
    await removeSwarmLeftovers(host, engine)
  }
  const tokenFile = tokenFileOf(options)
  if (tokenFile !== '') await swarm.watchTokenFile(tokenFile)
}

/** Returns '' if there is none. A second daemon on the machine does not use the default file. */
function tokenFileOf({ joinTokenFile, dataDirectory }: Startup['options']): string {
  if (joinTokenFile !== undefined) return joinTokenFile
  const isUsed = dataDirectory === DATA_DIRECTORY_DEFAULT && existsSync(JOIN_TOKEN_FILE_DEFAULT)
  return isUsed ? JOIN_TOKEN_FILE_DEFAULT : ''
}

async function openTpm({ base, options }: Startup): Promise<TpmUnlock | undefined> {
  if (options.unlockTpm === undefined) return undefined
  const { TpmUnlock } = await import('../../cluster/tpm/tpm-unlock.ts')
  return new TpmUnlock(base, options.unlockTpm, join(options.dataDirectory, 'swarm'))
}

/** Subscribes to the changes that affect the node's description. The result unsubscribes. */
function onHostChange(
  sources: Startup['base'] & Host & Engine & { readonly tpm: TpmUnlock | undefined },
  listener: () => void,
): () => void {
  const { addressWatch, keeper, runtimes, devices, limitations, tpm } = sources
  const subscriptions = [
    addressWatch.onChange(listener),
    keeper?.onDeadlineProblem(listener),
    runtimes.onChange(listener),
    devices.onChange(listener),
    sources.disk.onChange(listener),
    limitations.onChange(listener),
    tpm?.onChange(listener),
  ]
  return () => {
    for (const unsubscribe of subscriptions) unsubscribe?.()
  }
}

/**
 * Cleans up a node that is not in a swarm, in case it stopped halfway through joining or leaving
 * one.
 */
async function removeSwarmLeftovers({ kernel, keeper }: Host, engine: Engine): Promise<void> {
  keeper?.clearNames()
  await engine.localNetworks.leaveSwarm()
  engine.imageNames.onNotInSwarm()
  if ((await kernel.claimedNodeId()) !== undefined) await kernel.leaveOrWarn()
}

/**
 * Returns a function that builds the node's current description. The executor, the host's
 * addresses and the disk's condition can change at run time.
 */
export function nodeDescriber(
  { options: { hostname, genericResources, dataDirectory }, base }: Startup,
  { kernel, deadlines }: Host,
  { runtimes, devices, disk }: Engine,
  tpm?: TpmUnlock,
): (stored?: NodeDescription) => NodeDescription {
  const balancer = (): NodeDescription['balancer'] => {
    const { driver, reason } = kernel.choice
    return { name: driver, reason }
  }
  const description = describeNode({ hostname, balancer: balancer() }, genericResources)
  return (stored) => ({
    ...description,
    balancer: balancer(),
    ...(isLowOnDisk(dataDirectory, stored?.isLowOnDisk === true) ? { isLowOnDisk: true } : {}),
    ...(disk.isFull() ? { isDiskFull: true } : {}),
    ...(isClockBehind(base.clock) ? { isClockBehind: true } : {}),
    ...(kernel.encrypts && runtimes.builtin.hasNetwork ? { encrypts: true } : {}),
    ...(enforcesNetworkRules(kernel, runtimes.builtin) ? { enforcesNetworkRules: true } : {}),
    ...(deadlines.leaseProblem(runtimes.builtin) === undefined ? { enforcesLeases: true } : {}),
    executor: describeExecutor(runtimes.builtin),
    ...runtimes.describe(),
    ...devices.describe(stored),
    ...base.limitations.describe(runtimes),
    ...describeTpm(tpm),
    // Listing the interfaces is slow on a host with many containers, and few callers need them.
    get addresses() {
      return hostAddresses(fixedInterfaces())
    },
  })
}

function describeTpm(tpm: TpmUnlock | undefined): Pick<NodeDescription, 'unlockProblem'> {
  const { state, problem = '' } = tpm?.status ?? {}
  return state === 'failed' ? { unlockProblem: truncateReportText(problem) } : {}
}

function describeExecutor(executor: Executor): NodeDescription['executor'] {
  const { name, isolation, reason, needs, capabilities } = executor
  const canReload = capabilities.reload !== undefined
  return { name, isolation, reason, canReload, ...(needs === undefined ? {} : { needs }) }
}
