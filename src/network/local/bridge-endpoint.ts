/** Validates a container's settings for a node-local network, and connects it to the bridge. */
import { SwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { taskMac } from '../../host/kernel-names.ts'
import { chooseAddress, locateAddress, type SubnetAddress } from './addresses.ts'
import { bridgeSettings } from './bridge-options.ts'
import { chooseDeviceName, hostVethName } from './endpoints.ts'
import type { LocalKernel } from './local-kernel.ts'
import type { Endpoint, EndpointRequest, LocalNetwork } from './local-network.ts'
import type { ConnectedContainer, DeviceEndpoint } from './network-files.ts'

/** A network that is set up in the kernel, and its current endpoints. */
interface ActiveNetwork {
  readonly network: LocalNetwork
  readonly members: readonly Endpoint[]
}

/** Checks that the requested addresses belong to the network. @throws INVALID_ARGUMENT */
export function assertAddressesFit(network: LocalNetwork, request: EndpointRequest): void {
  if (request.address) locateAddress(network, 'ipv4', request.address)
  if (request.ipv6Address) locateAddress(network, 'ipv6', request.ipv6Address)
}

/** Allocates the container's addresses and creates its veth pair. @throws as `chooseAddress` */
export async function connectToBridge(
  kernel: LocalKernel,
  { network, members }: ActiveNetwork,
  container: ConnectedContainer,
  request: EndpointRequest,
): Promise<DeviceEndpoint> {
  const { allowsPeers, devicePrefix } = bridgeSettings(network)
  const { ipv4, ipv6 } = chooseAddresses({ network, members }, request)
  const addresses = ipv6 === undefined ? [ipv4] : [ipv4, ipv6]
  const device = chooseDeviceName(request, container.endpoints, devicePrefix)
  // A container that was recreated from its `inspect` output keeps the MAC address that belongs to
  // its previous IP address.
  const derived = taskMac(toCidr(ipv4))
  const isTaken = members.some((member) => member.mac === derived)
  const mac = request.mac ?? (isTaken ? taskMac(`${container.id} ${network.id}`) : derived)
  const user = members.find((member) => member.mac === mac)
  if (user !== undefined) {
    const message = `network ${network.name}: MAC address ${mac} is already used by ${user.address}`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  await kernel.links.connect(container.id, {
    name: hostVethName(container.id, request),
    bridge: kernel.bridgeOf(network),
    device,
    macAddress: mac,
    cidrs: [...addresses.map(toCidr), ...(request.linkLocalAddresses ?? []).map(toLinkLocalCidr)],
    otherSubnets: network.subnets
      .filter(({ gateway }) => addresses.every((address) => address.gateway !== gateway))
      .map(({ subnet }) => subnet),
    isIsolated: !allowsPeers,
  })
  const routed = (address: SubnetAddress): SubnetAddress =>
    network.isInternal === true ? { ...address, gateway: '' } : address
  const { aliases = [], links, gatewayPriority } = request
  return {
    network: network.id,
    containerName: container.name,
    aliases,
    device,
    mac,
    ...routed(ipv4),
    ...withoutUndefined({ ipv6: ipv6 && routed(ipv6), links, gatewayPriority }),
  }
}

function chooseAddresses(
  { network, members }: ActiveNetwork,
  request: EndpointRequest,
): { readonly ipv4: SubnetAddress; readonly ipv6: SubnetAddress | undefined } {
  assertAddressesFit(network, request)
  const inUse = new Set(members.flatMap(({ address, ipv6 }) => [address, ipv6?.address ?? address]))
  const choose = (family: 'ipv4' | 'ipv6', requested: string | undefined): SubnetAddress =>
    chooseAddress(network, { family, requested: requested || undefined }, inUse)
  return {
    ipv4: choose('ipv4', request.address),
    ipv6: network.hasIpv6 === true ? choose('ipv6', request.ipv6Address) : undefined,
  }
}

function toCidr({ address, prefixLength }: SubnetAddress): string {
  return `${address}/${prefixLength}`
}

function toLinkLocalCidr(address: string): string {
  return `${address}/${address.includes(':') ? 64 : 16}`
}
