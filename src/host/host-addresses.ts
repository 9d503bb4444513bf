/** Lists the addresses that this machine can use to reach other machines. */
import { isIPv4 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { readFloatingAddresses } from './floating-addresses.ts'

/** This machine's addresses by interface, in the shape of `os.networkInterfaces`. */
export type Interfaces = Readonly<
  Record<string, readonly { readonly address: string; readonly internal: boolean }[] | undefined>
>

export interface HostAddress {
  readonly name: string
  readonly address: string
}

/** Container and bridge interfaces, which do not lead to other machines. */
const CONTAINER_INTERFACE = /^(docker|br-|veth|sk|sv)/

/** A bridge such as OpenWrt's `br-lan`. Docker names its bridges after a network's ID. */
const NAMED_BRIDGE = /^br-(?![\da-f]{12}$)/

/** Leaves out floating addresses. Peers may only learn of the remaining ones. */
export function fixedInterfaces(
  interfaces: Interfaces = networkInterfaces(),
  floating: ReadonlySet<string> = readFloatingAddresses(),
): Interfaces {
  return Object.fromEntries(
    Object.entries(interfaces).map(([name, addresses]) => [
      name,
      addresses?.filter(({ address }) => !floating.has(address)),
    ]),
  )
}

/** Returns the addresses of the interfaces that lead to other machines. */
export function externalAddresses(interfaces: Interfaces = fixedInterfaces()): HostAddress[] {
  return Object.entries(interfaces).flatMap(([name, addresses = []]) => {
    const external = CONTAINER_INTERFACE.test(name)
      ? []
      : addresses.filter(({ internal }) => !internal)
    return external.map(({ address }) => ({ name, address }))
  })
}

/** Like {@link externalAddresses}, but without link-local addresses. */
export function globalAddresses(interfaces: Interfaces = fixedInterfaces()): HostAddress[] {
  return externalAddresses(interfaces).filter(({ address }) => !isLinkLocal(address))
}

/** Returns the global addresses of named bridges, which are not advertised by default. */
export function namedBridgeAddresses(interfaces: Interfaces = fixedInterfaces()): HostAddress[] {
  return Object.entries(interfaces)
    .filter(([name]) => NAMED_BRIDGE.test(name))
    .flatMap(([name, addresses = []]) => addresses.map(({ address }) => ({ name, address })))
    .filter(({ address }) => !isLinkLocal(address))
}

export function isLinkLocal(address: string): boolean {
  return isIPv4(address) ? address.startsWith('169.254.') : /^fe[89ab]/i.test(address)
}

/** Whether this host has any IPv6 address. The loopback address counts. */
export function isIpv6Host(): boolean {
  return Object.values(networkInterfaces()).some((addresses) =>
    addresses?.some(({ family }) => family === 'IPv6'),
  )
}
