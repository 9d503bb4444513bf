/** Restores the outside access of tasks on a node without a data plane. */
import { FORWARDING_TABLE, kernelNames } from '../../host/kernel-names.ts'
import type { HostSettings } from '../../network/host-settings.ts'
import type { KernelEvent } from '../../network/repair/kernel-events.ts'
import type { KernelRepairs, RepairWatch } from '../../network/repair/kernel-repairs.ts'
import type { BridgeTaskNetworks } from '../../runtime/bridge-task-networks.ts'

/** The watch lasts as long as `repairs`, and does nothing while there is no bridge. */
export function watchSimpleBridge(components: {
  readonly repairs: KernelRepairs
  readonly simple: BridgeTaskNetworks
  readonly settings: HostSettings
}): Promise<RepairWatch> {
  const { repairs, simple, settings } = components
  const repair = async (): Promise<boolean> => {
    if (simple.bridge === undefined) return false
    // This also restores the forwarding filter.
    const wasOff = await settings.forward('ipv4')
    return (await simple.restoreTable()) || wasOff
  }
  const isAffectedBy = (event: KernelEvent): boolean => {
    if (simple.bridge === undefined) return false
    const tables = [kernelNames(simple.bridge.name).table, FORWARDING_TABLE]
    return event.type === 'table'
      ? tables.includes(event.name)
      : event.type === 'setting' && event.link === 'all'
  }
  return repairs.watch({ subject: "the tasks' NAT rules", repair }, { sockets: {}, isAffectedBy })
}
