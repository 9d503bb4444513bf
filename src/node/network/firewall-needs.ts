/** Lists the traffic of a swarm member that the host's firewall must let through. */
import { isIPv4 } from 'node:net'
import { kernelNames } from '../../host/kernel-names.ts'
import type { FirewallNeeds } from '../../network/host-firewall/firewall-watch.ts'
import { kernelPart } from '../../network/layered-balancer.ts'
import type { NetworkReconciler } from '../../network/network.ts'
import type { DataPlaneReconciler } from '../../network/plane/plane-reconciler.ts'
import type { VirtualServer } from '../../network/interfaces.ts'
import { isLoopbackAddress } from '../../store/port-addresses.ts'
import type { HostKernel } from './host-kernel.ts'

/** `plane` is undefined if the node uses the userspace balancer. */
export function memberFirewallNeeds(
  network: Pick<NetworkReconciler, 'servers' | 'status'>,
  plane: Pick<DataPlaneReconciler, 'desired'> | undefined,
  host: Pick<HostKernel, 'simpleBridge'>,
): FirewallNeeds {
  return {
    bridges() {
      if (host.simpleBridge !== undefined && plane === undefined) {
        const { name, gatewayCidr } = host.simpleBridge
        const [address = ''] = gatewayCidr.split('/')
        return [{ kind: 'simple', name, address, hasIpv6: false }]
      }
      const desired = plane?.desired
      if (desired === undefined) return []
      const { bridge: name, vxlan: tunnel } = kernelNames(desired.nodeId)
      const usesInput = network.status().driver === 'ipvs'
      const hasIpv6 = desired.ipv6Prefix !== undefined
      return [{ kind: 'overlay', name, tunnel, address: desired.gateway, hasIpv6, usesInput }]
    },
    ports() {
      // Only the nftables balancer redirects packets before they reach the input hook.
      const isRedirected = (server: VirtualServer): boolean =>
        network.status().driver === 'nftables' &&
        (server.backends.length === 0 || kernelPart(server) !== undefined)
      return network.servers().flatMap((server) => {
        const { protocol, port, address } = server
        const isExternal = protocol !== 'any' && !isLoopbackAddress(address) && isIPv4(address)
        return isExternal && !isRedirected(server) ? [{ protocol, port }] : []
      })
    },
  }
}
