/**
 * Chooses the address that this node advertises to its peers. As in Docker, this is the listen
 * address. If the listen address is a wildcard, the machine's only global address is used instead,
 * and the user must choose if there are several. Source: the behaviour of moby's
 * `daemon/cluster/listen_addr.go`.
 *
 * Unlike in Docker, the choice only holds while the machine has that address. When an automatically
 * chosen address disappears, the node advertises another of the machine's addresses. When an
 * address that the user chose disappears, the node advertises the new address of the same
 * interface. An address that this machine never had, such as that of its router, does not change.
 */
import { isIPv4, isIPv6 } from 'node:net'
import { invalidArgument } from '../../base/errors.ts'
import { readFloatingAddresses } from '../../host/floating-addresses.ts'
import {
  fixedInterfaces,
  globalAddresses,
  isLinkLocal,
  namedBridgeAddresses,
} from '../../host/host-addresses.ts'
import type { HostAddress, Interfaces } from '../../host/host-addresses.ts'
import { isWildcard, buildMultiaddr, parseHostPort, type HostPort } from '../../mesh/addresses.ts'
import type { Node } from '../../store/tables/nodes.ts'

/** The addresses that this node listens on and advertises. */
export interface NodeAddresses {
  readonly listen: HostPort
  readonly advertised: HostPort
  /**
   * True if the user gave no address, so the machine's current address is advertised. `advertised`
   * is the fallback while the machine has no address.
   */
  readonly awaitsAddress?: boolean
  /** The interface whose address the user chose. */
  readonly interface?: string | undefined
  /**
   * True if the membership file does not say how the address was chosen; see {@link
   * inferAddressOrigin}.
   */
  readonly hasUnknownOrigin?: boolean
}

/**
 * Works out how the address was chosen when the membership file does not say, as in files from
 * release 0.1.0. If the address changed while the node was offline, it matters whether the old one
 * was the machine's own or its router's. The node's record shows this, because it holds both the
 * advertised host and the addresses that the machine had at the time.
 */
export function inferAddressOrigin(
  node: NodeAddresses,
  { advertiseHost, description }: Pick<Node, 'advertiseHost' | 'description'>,
): NodeAddresses {
  const wasLocal = description.addresses?.includes(advertiseHost) === true
  return node.hasUnknownOrigin === true && wasLocal ? { ...node, awaitsAddress: true } : node
}

/** Advertised while this machine has no address. It works for nodes on the same machine. */
const FALLBACK_ADDRESS = '127.0.0.1'

/**
 * Maximum number of advertised addresses. It is limited because peers dial every address while the
 * node is down.
 */
const ADVERTISED_MAX = 4

/**
 * Returns the address to advertise: `advertise` if given (an address or interface name, with an
 * optional port), else the listen address, else this machine's address. @throws INVALID_ARGUMENT
 */
export function chooseAdvertised(
  advertise: string,
  listen: HostPort,
  interfaces?: Interfaces,
): HostPort {
  if (advertise !== '') {
    const { host, port } = parseHostPort(advertise, listen.port)
    if (isWildcard(host)) {
      throw invalidArgument(`advertise address "${advertise}" must not be a wildcard address`)
    }
    if (isIPv6(host) && isLinkLocal(host)) {
      const reason = 'is link-local; specify an interface or another address'
      throw invalidArgument(`advertise address "${advertise}" ${reason}`)
    }
    return { host: interfaceAddress(host, interfaces) ?? host, port }
  }
  if (!isWildcard(listen.host)) return listen
  return { host: soleGlobalAddress(interfaces), port: listen.port }
}

/** Returns the address of interface `name`, preferring IPv4, or undefined if it does not exist. */
function interfaceAddress(name: string, interfaces?: Interfaces): string | undefined {
  const all = interfaces ?? fixedInterfaces()
  const addresses = Object.hasOwn(all, name) ? all[name] : undefined
  if (addresses === undefined) return undefined
  const [found] = preferredAddresses(addresses.map(({ address }) => ({ name, address })))
  if (found !== undefined) return found.address
  throw invalidArgument(`interface ${name} has no address to advertise`)
}

/**
 * Resolves the `listen` and `advertise` options into a node's addresses.
 * @throws INVALID_ARGUMENT
 */
export function nodeAddresses(
  listen: HostPort,
  advertise: string,
  interfaces?: Interfaces,
): NodeAddresses {
  const advertised = chooseAdvertised(advertise, listen, interfaces)
  if (readFloatingAddresses().has(advertised.host)) {
    const reason = 'is a floating address, which keepalived can move to another machine'
    const advice = "specify this machine's own address"
    throw invalidArgument(`advertise address ${advertised.host} ${reason}; ${advice}`)
  }
  if (!isWildcard(listen.host)) return { listen, advertised }
  if (advertise === '') return { listen, advertised, awaitsAddress: true }
  return { listen, advertised, interface: interfaceOf(advertised.host, interfaces) }
}

/**
 * Returns the interface that has the address `host`, or undefined if `host` is not a global address
 * of this machine.
 */
export function interfaceOf(host: string, interfaces?: Interfaces): string | undefined {
  return globalAddresses(interfaces).find(({ address }) => address === host)?.name
}

/** Returns the address to advertise now, given the host that was advertised last. */
export function currentAdvertised(
  { advertised, awaitsAddress, interface: chosen }: NodeAddresses,
  previousHost: string,
  interfaces?: Interfaces,
): HostPort {
  if (awaitsAddress !== true && chosen === undefined) return advertised
  const all = globalAddresses(interfaces)
  const usable = preferredAddresses(
    awaitsAddress === true ? all : all.filter(({ name }) => name === chosen),
  )
  // The address of a named bridge is never picked, but is kept if the user has chosen it.
  const owned = awaitsAddress === true ? [...usable, ...namedBridgeAddresses(interfaces)] : usable
  const has = (host: string): boolean => owned.some(({ address }) => address === host)
  const candidates = awaitsAddress === true ? [previousHost] : [advertised.host, previousHost]
  const host = candidates.find(has) ?? usable[0]?.address ?? previousHost
  return { host, port: advertised.port }
}

/**
 * Returns the addresses for the node's record, best first, given the host that was advertised last.
 * They are the advertised address and all others that the node listens on, because a peer may only
 * have IPv6 or may be on another of this machine's networks.
 */
export function publishedAddresses(
  node: NodeAddresses,
  previousHost: string,
  interfaces?: Interfaces,
): { readonly advertiseHost: string; readonly addresses: readonly string[] } {
  const { listen } = node
  const advertised = currentAdvertised(node, previousHost, interfaces)
  const listensOnAll = isWildcard(listen.host) && !advertised.host.startsWith('127.')
  const others = listensOnAll ? globalAddresses(interfaces).map(({ address }) => address) : []
  const hosts = others.toSorted().map((host) => ({ host, port: listen.port }))
  const addresses = [...new Set([advertised, ...hosts].map(buildMultiaddr))].slice(
    0,
    ADVERTISED_MAX,
  )
  return { advertiseHost: advertised.host, addresses }
}

function soleGlobalAddress(interfaces?: Interfaces): string {
  const found = preferredAddresses(globalAddresses(interfaces))
  const [first, second] = found
  if (first === undefined) return FALLBACK_ADDRESS
  if (second === undefined) return first.address
  const choices = found.map((candidate) => `${candidate.address} on ${candidate.name}`).join(', ')
  throw invalidArgument(
    `could not choose an IP address to advertise since this system has multiple addresses ` +
      `(${choices}) - specify one with --advertise-addr`,
  )
}

/**
 * Returns the candidates to advertise. IPv4 is preferred because most networks support it.
 * Otherwise one IPv6 address is chosen per interface, since an interface usually has several.
 */
function preferredAddresses(found: readonly HostAddress[]): readonly HostAddress[] {
  const usable = found.filter(({ address }) => !isLinkLocal(address))
  const ipv4 = usable.filter(({ address }) => isIPv4(address))
  if (ipv4.length > 0) return ipv4
  return usable.filter(
    ({ name }, index) => usable.findIndex((candidate) => candidate.name === name) === index,
  )
}
