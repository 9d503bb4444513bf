/** Wires the node-local networks to the host and the swarm. */
import { NodeLocalNetworks } from '../../network/local/local-networks.ts'
import type { LocalNetworksComponents } from '../../network/local/local-networks.ts'
import { purgeKernelState, type LocalNetworksOptions } from '../../network/local/drivers.ts'
import type { NativeLoad } from '../../host/addon.ts'
import type { Keeper } from '../../host/keeper/keeper.ts'
import type { HostKernel } from './host-kernel.ts'
import type { LatestMembership } from '../latest-membership.ts'
import type { BaseComponents } from '../../base/components.ts'
import {
  failureOf,
  type Limitation,
  type LimitationReporter,
} from '../../store/tables/node-limitations.ts'
import type { PortHolderOf } from '../../base/port-holder.ts'

interface LocalNetworksDependencies
  extends BaseComponents, Pick<LocalNetworksComponents, 'overlays'> {
  readonly native: NativeLoad
  readonly kernel: HostKernel
  readonly membership: LatestMembership
  readonly portHolderOf?: PortHolderOf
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
  portHolderOf,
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
    holderOf: async ({ protocol, hostPort: port }) => await portHolderOf?.({ protocol, port }),
  }
}
