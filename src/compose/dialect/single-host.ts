/**
 * Translates the network settings that work only on one machine. `stack/groups/` then keeps their
 * services on one node (docs/internals/volumes.md#bind-mounts).
 */
import { blockContains, ipFamily, parseIp, parseIpBlock } from '../../base/ip-block.ts'
import { ownValue } from '../../base/reserved-key.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { ADDRESS_OPTIONS } from '../../store/specs/single-host.ts'
import { flag } from '../fields.ts'
import type { Network, Service, Stack } from '../schema.ts'
import { mapValues } from '../specs/resolve-content.ts'
import type { ComposeService, ComposeServices, Report } from './settings.ts'

/** The top-level key that asks for one node, and for networks that pass multicast and broadcast. */
export const SINGLE_NODE_KEY = 'x-skein-single-node'

/** Starts the names under which a bridge reserves the fixed addresses of its first deployment. */
export const RESERVED_PREFIX = 'skein.'

export const OTHER_CONTAINER = /^(service|container):(.*)$/

const FAMILIES = ['ipv4', 'ipv6'] as const

type Networks = Stack['networks']

export function wantsSingleNode(stack: Stack): boolean {
  return readSingleNodeKey(stack) === true
}

export function checkSingleNodeKey(stack: Stack, report: Report): void {
  if (readSingleNodeKey(stack) === undefined)
    report.refuse([SINGLE_NODE_KEY], 'must be true or false')
}

function readSingleNodeKey({ extensions }: Stack): boolean | undefined {
  const value = extensions[SINGLE_NODE_KEY] ?? false
  return typeof value === 'boolean' ? value : flag.safeParse(value).data
}

/** Makes each `network_mode` that refers to a service of the project name the final owner. */
export function withNetworkOwners(services: ComposeServices, report: Report): ComposeServices {
  const finalMode = (name: string, visited: readonly string[]): string | undefined => {
    const mode = services[name]?.network_mode
    const [, kind, target = ''] = OTHER_CONTAINER.exec(mode ?? '') ?? []
    const owner = Object.keys(services).find((key) =>
      kind === 'service' ? key === target : kind && services[key]?.container_name === target,
    )
    const path = ['services', name, 'network_mode']
    if (owner === undefined && kind === 'service' && visited.length === 1)
      report.refuse(path, `there is no service "${target}" in this stack, or its profile is off`)
    if (owner === undefined) return mode
    if (visited.includes(owner)) {
      report.refuse(path, `no service has a network: ${[...visited, owner].join(' → ')}`)
      return 'none'
    }
    const inherited = finalMode(owner, [...visited, owner]) ?? ''
    return /^(?:host$|none$|service:|container:)/.test(inherited) ? inherited : `service:${owner}`
  }
  return mapValues(services, (service, name) => {
    const mode = finalMode(name, [name])
    if (mode === undefined) return service
    // A node starts the service as soon as its owner runs. The owner may not count as started until
    // this service listens on the owner's ports.
    const dependencies = Object.entries(service.depends_on ?? {}).filter(
      ([other, { condition = 'service_started' }]) =>
        mode !== `service:${other}` || condition !== 'service_started',
    )
    return { ...service, network_mode: mode, depends_on: Object.fromEntries(dependencies) }
  })
}

/** Returns the project's own networks that get a node-local bridge, by their keys. */
export function bridgedNetworks(stack: Stack, used: readonly string[]): Map<string, Network> {
  const networks = used.map((key) => [key, ownValue(stack.networks, key) ?? {}] as const)
  const isBridged = ([key, { external, driver }]: readonly [string, Network]): boolean => {
    if (external === true || !['bridge', 'overlay'].includes(driver || 'bridge')) return false
    return wantsSingleNode(stack) || fixedAddresses(stack.services, key).length > 0
  }
  return new Map(networks.filter(isBridged))
}

/**
 * Adds a bridge with the declared subnets to each of the `bridged` networks. The overlay stays, so
 * that services on other nodes are still reached by name, and a deployed network need not change.
 */
export function withBridges(
  { services, networks }: { readonly services: ComposeServices; readonly networks: Networks },
  bridged: ReadonlyMap<string, Network>,
  report: Report,
): { readonly services: ComposeServices; readonly networks: Networks } {
  const keyOf = (key: string): string => {
    if (!bridged.has(key)) return key
    let free = `${key}-local`
    while (Object.hasOwn(networks, free)) free += '-local'
    return free
  }
  for (const key of new Set(Object.values(services).flatMap(keysOf))) {
    const network = bridged.get(key) ?? ownValue(networks, key)
    if (network?.external !== true) checkAddresses(services, key, network ?? {}, report)
  }
  const bridges = [...bridged].map(([key, network]) => [
    keyOf(key),
    bridgeFor(network, fixedAddresses(services, key)),
  ])
  const attach = (service: ComposeService): ComposeService => {
    const entries = Object.entries(service.networks ?? {}).flatMap(([key, settings]) => {
      const { ipv4_address: ipv4, ipv6_address: ipv6, ...rest } = settings ?? {}
      const options = withoutUndefined({
        [ADDRESS_OPTIONS.ipv4]: ipv4 || undefined,
        [ADDRESS_OPTIONS.ipv6]: ipv6 || undefined,
      })
      const fixed = Object.keys(options).length === 0 ? rest : { ...rest, driver_opts: options }
      return [[key, settings && rest] as const, [keyOf(key), settings && fixed] as const]
    })
    return { ...service, networks: Object.fromEntries(entries) }
  }
  return {
    services: mapValues(services, attach),
    networks: { ...networks, ...Object.fromEntries(bridges) },
  }
}

/** Returns the key under which the file declares a network, or the one for which it was added. */
export function writtenKey({ dialect, networks }: Stack, key: string): string {
  const { driver, external } = ownValue(networks, key) ?? {}
  const isAdded = dialect === 'compose' && driver === 'bridge' && external !== true
  return isAdded ? key.replace(/-local$/, '') : key
}

function keysOf({ networks = {} }: Service): string[] {
  return Object.keys(networks)
}

interface FixedAddress {
  readonly service: string
  readonly family: (typeof FAMILIES)[number]
  readonly address: string
}

function fixedAddresses(services: Stack['services'], key: string): FixedAddress[] {
  return Object.entries(services).flatMap(([service, { networks = {} }]) =>
    FAMILIES.flatMap((family) => {
      const address = ownValue(networks, key)?.[`${family}_address`]
      return address ? { service, family, address } : []
    }),
  )
}

function bridgeFor(network: Network, fixed: readonly FixedAddress[]): Network {
  const { name, internal, ipam: { config = [] } = {} } = network
  const { ipv4: [first = {}, ...others] = [], ipv6 = [] } = Object.groupBy(config, ({ subnet }) =>
    ipFamily(subnet ?? ''),
  )
  // Services are created one after another, and an early one must not get a later one's address.
  const reserved = fixed.flatMap(({ service, family, address }) =>
    family === 'ipv4' ? [[RESERVED_PREFIX + service, address] as const] : [],
  )
  const pool = {
    ...first,
    aux_addresses: { ...first.aux_addresses, ...Object.fromEntries(reserved) },
  }
  return {
    driver: 'bridge',
    ipam: { config: [pool, ...others, ...ipv6] },
    ...(ipv6.length > 0 && { enable_ipv6: true }),
    ...withoutUndefined({ name: name ? `${name}-local` : undefined, internal }),
  }
}

function checkAddresses(
  services: ComposeServices,
  key: string,
  { ipam: { config = [] } = {} }: Network,
  report: Report,
): void {
  const fixed = fixedAddresses(services, key)
  const problemOf = ({ service, family, address }: FixedAddress): string | undefined => {
    const ip = parseIp(address)
    if (ip?.family !== family) return `"${address}" is not an IP${family.slice(2)} address`
    const [block, gateway] =
      config
        .map((pool) => [parseIpBlock(pool.subnet ?? ''), parseIp(pool.gateway ?? '')] as const)
        .find(([subnet]) => subnet !== undefined && blockContains(subnet, ip)) ?? []
    if (block === undefined)
      return `${address} is in none of the subnets under networks.${key}.ipam.config`
    if ([block.first, gateway?.first ?? block.first + 1n, block.last].includes(ip.first))
      return `${address} is reserved for the network or its gateway; choose another address`
    const first = fixed.find((other) => parseIp(other.address)?.first === ip.first)
    return first?.service === service ? undefined : `service ${first?.service} has this address too`
  }
  for (const entry of fixed) {
    const path = ['services', entry.service, 'networks', key, `${entry.family}_address`]
    const problem = problemOf(entry)
    if (problem !== undefined) report.refuse(path, problem)
  }
}
