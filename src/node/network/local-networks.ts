/** Wires the node-local networks to the host and the swarm. */
import { NodeLocalNetworks } from '../../network/local/local-networks.ts'
import type { LocalNetworksComponents } from '../../network/local/local-networks.ts'
import { purgeKernelState, type LocalNetworksOptions } from '../../network/local/drivers.ts'
import type { HostPort } from '../../network/local/published-ports.ts'
import type { Native, NativeLoad } from '../../host/addon.ts'
import type { Keeper } from '../../host/keeper/keeper.ts'
import { isNetlinkError } from '../../network/netlink/netlink-error.ts'
import { decodeOpenSocket, dumpOpenSockets } from '../../network/netlink/sock-diag.ts'
import { NetlinkSocket } from '../../network/netlink/socket.ts'
import type { StoreView } from '../../store/view.ts'
import type { HostKernel } from './host-kernel.ts'
import { ignoreProcErrors, findSocketOwner } from '../../host/socket-process.ts'
import type { LatestMembership } from '../latest-membership.ts'
import { readFile } from 'node:fs/promises'
import type { BaseComponents } from '../../base/components.ts'
import {
  failureOf,
  type Limitation,
  type LimitationReporter,
} from '../../store/tables/node-limitations.ts'

interface LocalNetworksDependencies
  extends BaseComponents, Pick<LocalNetworksComponents, 'overlays'> {
  readonly native: NativeLoad
  readonly kernel: HostKernel
  readonly membership: LatestMembership
  readonly keeper?: Keeper | undefined
  readonly limitations?: LimitationReporter & { poll(read: () => Limitation | undefined): void }
}

/** Opens the networks. They stay usable when the node leaves a swarm. @throws STORAGE_FULL */
export async function openLocalNetworks(
  dependencies: LocalNetworksDependencies,
  options: Pick<LocalNetworksOptions, 'dataDirectory' | 'addressPools'>,
): Promise<NodeLocalNetworks> {
  const networks = await NodeLocalNetworks.open(buildComponents(dependencies), options)
  const { networks: taskNetworks } = dependencies.kernel
  if (taskNetworks !== undefined) taskNetworks.localNetworks = networks
  dependencies.keeper?.onReplaced(() => {
    networks.repair().catch((error: unknown) => {
      dependencies.log.warn({ err: error }, 'could not hand local networks to the new keeper')
    })
  })
  const effect = 'the network of standalone containers is not fully set up'
  dependencies.limitations?.poll(() => failureOf(networks.problems(), { effect }))
  return networks
}

/** Removes the networks' kernel state. Their containers must have stopped. */
export async function purgeLocalNetworks(
  dependencies: LocalNetworksDependencies,
  dataDirectory: string,
): Promise<void> {
  await purgeKernelState(buildComponents(dependencies), { dataDirectory })
}

function buildComponents({
  kernel,
  membership,
  native,
  keeper,
  ...rest
}: LocalNetworksDependencies): LocalNetworksComponents {
  return {
    ...rest,
    native,
    repairs: kernel.repairs,
    firewall: kernel.firewall,
    keeper: () => keeper?.local(),
    enableForwarding: (family) => kernel.enableForwarding(family),
    onRulesLoaded: () => kernel.raiseHalfClosedTimeout(),
    raiseUdpTimeouts: () => kernel.raiseUdpTimeouts(),
    swarmRanges: () => [
      ...membership.addressPools(),
      ...(membership.store?.list('networks') ?? []).flatMap(({ subnet }) => subnet ?? []),
    ],
    holderOf: async (port) => {
      const service = describeService(membership.store, port)
      if (service !== undefined || native.type === 'absent') return service
      return await describeListener(native.native, port)
    },
  }
}

/** Describes the service that publishes the port, if any. */
function describeService(store: StoreView | undefined, port: HostPort): string | undefined {
  const found = store
    ?.list('services')
    .find(({ endpoint }) =>
      endpoint?.ports.some(
        (entry) => entry.publishedPort === port.hostPort && entry.protocol === port.protocol,
      ),
    )
  return found && `service ${found.spec.Name}`
}

/** Describes the process that is listening on the port, if this process is allowed to see it. */
async function describeListener(native: Native, port: HostPort): Promise<string | undefined> {
  const { protocol, hostPort } = port
  if (protocol === 'sctp') return undefined
  try {
    await using socket = await NetlinkSocket.open(native, { protocol: 'diag' })
    for (const family of ['ipv4', 'ipv6'] as const) {
      const open = (await socket.dump(dumpOpenSockets({ protocol, family }))).map(decodeOpenSocket)
      const found = open.find((entry) => entry.port === hostPort)
      const pid = found && (await findSocketOwner(found.inode))
      if (pid === undefined) continue
      const name =
        (await ignoreProcErrors(readFile(`/proc/${pid}/comm`, 'utf8')))?.trim() ?? 'a program'
      return `${name} (process ${pid})`
    }
  } catch (error) {
    if (!isNetlinkError(error)) throw error
    // The kernel could not report the socket's owner.
  }
  return undefined
}
