/** Restores the outside access of tasks on a node without a data plane after a firewall reload. */
import { kernelNames } from '../../../host/kernel-names.ts'
import type { HostSettings } from '../../../network/host-settings.ts'
import type { KernelRepairs } from '../../../network/repair/kernel-repairs.ts'
import type { BridgeTaskNetworks } from '../../../runtime/bridge-task-networks.ts'
import type { SwarmSettings } from '../../../runtime/choose-executor.ts'

/** The watch lasts as long as `repairs`, and does nothing while there is no bridge. */
export async function watchSimpleBridge(components: {
  readonly repairs: KernelRepairs
  readonly simple: BridgeTaskNetworks
  readonly settings: HostSettings
  readonly swarm: SwarmSettings
}): Promise<void> {
  const { repairs, simple, settings, swarm } = components
  const repair = async (): Promise<boolean> => {
    const wasMissing = await simple.restoreTable()
    // This also restores the forwarding filter.
    if (wasMissing) await settings.forward('ipv4')
    return wasMissing
  }
  await repairs.watch(
    { subject: "the tasks' NAT rules", repair },
    {
      sockets: {},
      isAffectedBy: (event) =>
        event.type === 'table' && event.name === kernelNames(swarm.nodeId()).table,
    },
  )
}
