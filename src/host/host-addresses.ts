/** The addresses by which this machine speaks to others. */
import { isIPv4 } from 'node:net'
import { networkInterfaces } from 'node:os'

/** This machine's addresses by interface, as `os.networkInterfaces` gives them. */
export type Interfaces = Readonly<
  Record<string, readonly { readonly address: string; readonly internal: boolean }[] | undefined>
>

/** An address and the interface that has it. */
export interface HostAddress {
  readonly name: string
  readonly address: string
}

/** Interfaces of containers and bridges: no other machine is behind them. */
const INNER_INTERFACE = /^(docker|br-|veth|sk|sv)/

/** Addresses of the interfaces behind which other machines are. */
export function outerAddresses(interfaces: Interfaces = networkInterfaces()): HostAddress[] {
  return Object.entries(interfaces).flatMap(([name, addresses = []]) => {
    const outer = INNER_INTERFACE.test(name) ? [] : addresses.filter(({ internal }) => !internal)
    return outer.map(({ address }) => ({ name, address }))
  })
}

/** The same without those that are valid on one link only. */
export function globalAddresses(interfaces: Interfaces = networkInterfaces()): HostAddress[] {
  return outerAddresses(interfaces).filter(({ address }) => !isLinkLocal(address))
}

/** Whether `address` is valid on one link only; machines elsewhere cannot use it. */
export function isLinkLocal(address: string): boolean {
  return isIPv4(address) ? address.startsWith('169.254.') : /^fe[89ab]/i.test(address)
}

/** Whether this host has IPv6 at all: its loopback address is enough. */
export function isIpv6Host(): boolean {
  return Object.values(networkInterfaces()).some((addresses) =>
    addresses?.some(({ family }) => family === 'IPv6'),
  )
}
