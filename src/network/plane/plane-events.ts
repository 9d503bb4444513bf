/** Selects the kernel events that may concern a node's data plane. */
import { FORWARDING_TABLE, kernelNames, vethName } from '../../host/kernel-names.ts'
import type { Link } from '../netlink/rtnetlink/link-reply.ts'
import type { KernelEvent } from '../repair/kernel-events.ts'
import type { EventFilter } from '../repair/kernel-repairs.ts'
import { wireguardTable } from '../wireguard/rules.ts'
import type { DataPlaneDevices } from './devices.ts'

export class DataPlaneEvents implements EventFilter {
  readonly sockets: EventFilter['sockets']
  readonly #tables: readonly string[]
  readonly #devices: readonly string[]
  #links: readonly (number | undefined)[] = []
  /** The bridge as the last check left it. */
  #bridge: Link | undefined

  constructor(sockets: EventFilter['sockets'], nodeId: string) {
    const { table, bridge, vxlan, encrypted, wireguard, inWireguard } = kernelNames(nodeId)
    this.sockets = sockets
    this.#tables = [table, wireguardTable(nodeId).name, FORWARDING_TABLE]
    this.#devices = [bridge, vxlan, encrypted, wireguard, inWireguard]
  }

  /** Records the indexes of the devices, which is all that an event for a setting contains. */
  follow({ bridge, vxlan, encrypted, wireguard }: DataPlaneDevices): void {
    this.#links = [bridge, vxlan, encrypted, wireguard?.inner].map((link) => link?.index)
    this.#bridge = bridge
  }

  isAffectedBy(event: KernelEvent): boolean {
    switch (event.type) {
      case 'table':
        return this.#tables.includes(event.name)
      case 'device':
        // The tasks' devices come and go all the time, so only those that lost the bridge count.
        return event.name.startsWith(vethName(''))
          ? event.isUnattached
          : this.#devices.includes(event.name) && !this.#isIntactBridge(event)
      case 'setting':
        return event.link === 'all' || this.#links.includes(event.link)
      case 'deletion':
        return true
      default:
        return event satisfies never
    }
  }

  /**
   * The kernel announces the bridge again whenever a task's port is added or removed. A bridge that
   * is being deleted is announced as down first.
   */
  #isIntactBridge(link: Link): boolean {
    const fields = ['index', 'name', 'isUp', 'mtu', 'macAddress', 'master'] as const
    return fields.every((field) => link[field] === this.#bridge?.[field])
  }
}
