/**
 * Which address this node tells its peers. Docker's rule: the advertised address is the listen
 * address unless that is a wildcard; then it is this machine's one global address, and with several
 * the user must choose. Source: moby `daemon/cluster/listen_addr.go`, in its behaviour.
 *
 * Unlike in Docker that holds for as long as the machine has the address. Nobody named it: the node
 * tells another one that the machine has then. Somebody did: what is meant is the interface that
 * had it, so the node tells the address which that interface gets. An address that this machine
 * never had, such as its router's, stays.
 */
import { isIPv4, isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { SwarmError } from '../../base/errors.ts'
import { globalAddresses, isLinkLocal } from '../../host/host-addresses.ts'
import type { HostAddress, Interfaces } from '../../host/host-addresses.ts'
import { isWildcard, multiaddrOf, parseHostPort } from '../../mesh/addresses.ts'
import type { HostPort } from '../../mesh/addresses.ts'
import type { Node } from '../../store/tables/nodes.ts'

/** Where this node listens and what it tells peers. */
export interface NodeAddresses {
  readonly listen: HostPort
  readonly advertised: HostPort
  /**
   * Nobody named an address: this machine's own is told, whichever it has. While it has none,
   * `advertised` stands in.
   */
  readonly awaitsAddress?: boolean
  /** The interface whose address somebody chose. */
  readonly interface?: string | undefined
  /** Of a member since 0.1.0, which did not write that down; see {@link withOrigin}. */
  readonly hasUnknownOrigin?: boolean
}

/**
 * What a node tells that release 0.1.0 made a member, and that was away while its address changed:
 * was the old one the machine's own, or its router's? Its record has both what it told and what the
 * machine had then.
 */
export function withOrigin(
  node: NodeAddresses,
  { advertiseHost, description }: Pick<Node, 'advertiseHost' | 'description'>,
): NodeAddresses {
  const wasOwn = description.addresses?.includes(advertiseHost) === true
  return node.hasUnknownOrigin === true && wasOwn ? { ...node, awaitsAddress: true } : node
}

/** Told while this machine has no address; reaches nodes on the same machine. */
const NO_ADDRESS = '127.0.0.1'

/** Addresses that a node tells its peers; each is a dial where the node is away. */
const TOLD_MAX = 4

/**
 * What to tell peers: `advertise` if given (an address or an interface's name, with or without a
 * port), else the listen address, else this machine's address. @throws INVALID_ARGUMENT
 */
export function chooseAdvertised(
  advertise: string,
  listen: HostPort,
  interfaces?: Interfaces,
): HostPort {
  if (advertise !== '') {
    const { host, port } = parseHostPort(advertise, listen.port)
    if (isWildcard(host)) {
      throw new SwarmError('INVALID_ARGUMENT', `advertise address "${advertise}": must be specific`)
    }
    if (isIPv6(host) && isLinkLocal(host)) {
      const reason = 'is valid on one link only; name an interface or another address'
      throw new SwarmError('INVALID_ARGUMENT', `advertise address "${advertise}": ${reason}`)
    }
    return { host: interfaceAddress(host, interfaces) ?? host, port }
  }
  if (!isWildcard(listen.host)) return listen
  return { host: onlyGlobalAddress(interfaces), port: listen.port }
}

/**
 * The address of the interface `name`, IPv4 before IPv6; undefined when there is none of that name.
 */
function interfaceAddress(name: string, interfaces?: Interfaces): string | undefined {
  const all = interfaces ?? networkInterfaces()
  const addresses = Object.hasOwn(all, name) ? all[name] : undefined
  if (addresses === undefined) return undefined
  const [found] = preferred(addresses.map(({ address }) => ({ name, address })))
  if (found !== undefined) return found.address
  throw new SwarmError('INVALID_ARGUMENT', `interface ${name}: has no address to advertise`)
}

/**
 * Where a node listens that was told `listen` and `advertise`, and what it tells peers.
 * @throws INVALID_ARGUMENT
 */
export function nodeAddresses(
  listen: HostPort,
  advertise: string,
  interfaces?: Interfaces,
): NodeAddresses {
  const advertised = chooseAdvertised(advertise, listen, interfaces)
  if (!isWildcard(listen.host)) return { listen, advertised }
  if (advertise === '') return { listen, advertised, awaitsAddress: true }
  return { listen, advertised, interface: interfaceOf(advertised.host, interfaces) }
}

/** The interface that has `host`; undefined: it is no address of this machine for others. */
export function interfaceOf(host: string, interfaces?: Interfaces): string | undefined {
  return globalAddresses(interfaces).find(({ address }) => address === host)?.name
}

/** What a node tells peers now that `told` them this host last. */
export function advertisedNow(
  { advertised, awaitsAddress, interface: chosen }: NodeAddresses,
  told: string,
  interfaces?: Interfaces,
): HostPort {
  if (awaitsAddress !== true && chosen === undefined) return advertised
  const all = globalAddresses(interfaces)
  const usable = preferred(awaitsAddress === true ? all : all.filter(({ name }) => name === chosen))
  const has = (host: string): boolean => usable.some(({ address }) => address === host)
  const wished = awaitsAddress === true ? [told] : [advertised.host, told]
  const host = wished.find(has) ?? usable[0]?.address ?? told
  return { host, port: advertised.port }
}

/**
 * What a node's record has of its addresses, now that it has the host `told`: where peers may dial
 * it, best first. That is what it advertises, and all else that it listens on, since a peer may
 * have only IPv6, or be on another of this machine's networks.
 */
export function toldAddresses(
  node: NodeAddresses,
  told: string,
  interfaces?: Interfaces,
): { readonly advertiseHost: string; readonly addresses: readonly string[] } {
  const { listen } = node
  const advertised = advertisedNow(node, told, interfaces)
  const isEverywhere = isWildcard(listen.host) && !advertised.host.startsWith('127.')
  const others = isEverywhere ? globalAddresses(interfaces).map(({ address }) => address) : []
  const hosts = others.toSorted().map((host) => ({ host, port: listen.port }))
  const addresses = [...new Set([advertised, ...hosts].map(multiaddrOf))].slice(0, TOLD_MAX)
  return { advertiseHost: advertised.host, addresses }
}

function onlyGlobalAddress(interfaces?: Interfaces): string {
  const found = preferred(globalAddresses(interfaces))
  const [first, second] = found
  if (first === undefined) return NO_ADDRESS
  if (second === undefined) return first.address
  const choices = found.map((one) => `${one.address} on ${one.name}`).join(', ')
  throw new SwarmError(
    'INVALID_ARGUMENT',
    `could not choose an IP address to advertise since this system has multiple addresses ` +
      `(${choices}) - specify one with --advertise-addr`,
  )
}

/**
 * Those to choose from: IPv4, on which most networks agree; without it one of IPv6 for each
 * interface, which has several as a rule.
 */
function preferred(found: readonly HostAddress[]): readonly HostAddress[] {
  const usable = found.filter(({ address }) => !isLinkLocal(address))
  const ipv4 = usable.filter(({ address }) => isIPv4(address))
  if (ipv4.length > 0) return ipv4
  return usable.filter(({ name }, index) => usable.findIndex((one) => one.name === name) === index)
}
