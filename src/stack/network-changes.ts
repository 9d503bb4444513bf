/** Compares a network in a stack file with the existing one, because networks cannot be updated. */
import { formatCidr, parseIpv4Range } from '../base/ipv4.ts'
import type { Labels, NetworkSpec } from '../store/specs/spec.ts'
import type { NetworkJson } from '../api/networks/network-json.ts'
import { RESERVED_PREFIX } from '../compose/dialect/single-host.ts'

/** The settings of a network, as both its spec and its API response have them. */
type Settings = NetworkSpec | NetworkJson

/** Describes each setting that differs, except for labels. */
export function networkChanges(wanted: Settings, current: Settings): string[] {
  const [next, before] = [settingsOf(wanted), settingsOf(current)]
  return differences(next, before).concat(
    // The daemon allocates whatever the file leaves out of `ipam`.
    differences(addressesOf(wanted), addressesOf(current), Object.keys(addressesOf(wanted))),
  )
}

/** Describes each value that differs. A missing value is shown as "unset". */
export function differences(
  wanted: Labels,
  current: Labels,
  names: readonly string[] = Object.keys({ ...wanted, ...current }),
): string[] {
  return names
    .filter((name) => wanted[name] !== current[name])
    .map((name) => `${name} (${current[name] ?? 'unset'} → ${wanted[name] ?? 'unset'})`)
}

function settingsOf(network: Settings): Labels {
  // The `encrypted` option takes effect whatever its value is.
  const { encrypted, ...options } = network.Options ?? {}
  const { IPAM: ipam = {} } = network
  const pool = ipam.Config?.[0] ?? {}
  const auxiliary = Object.entries(pool.AuxiliaryAddresses ?? {}).filter(
    ([name]) => !name.startsWith(RESERVED_PREFIX),
  )
  return {
    driver: network.Driver || 'overlay',
    internal: String(network.Internal ?? false),
    attachable: String(network.Attachable ?? false),
    encrypted: String(encrypted !== undefined),
    enable_ipv4: String(network.EnableIPv4 ?? true),
    enable_ipv6: String(network.EnableIPv6 ?? false),
    'ipam.driver': ipam.Driver || 'default',
    ...withPrefix('driver_opts', options),
    ...withPrefix('ipam.options', ipam.Options),
    ...withPrefix('aux_addresses', Object.fromEntries(auxiliary)),
    ...withoutBlanks({ ip_range: pool.IPRange }),
  }
}

function addressesOf({ IPAM }: Settings): Labels {
  const pools = (IPAM?.Config ?? []).map(({ Subnet = '', Gateway }, index) => {
    const range = parseIpv4Range(Subnet)
    const subnet = range === undefined ? Subnet : formatCidr(range)
    return withPrefix(`ipam.config[${index}]`, withoutBlanks({ subnet, gateway: Gateway }))
  })
  return Object.fromEntries(pools.flatMap((pool) => Object.entries(pool)))
}

function withPrefix(prefix: string, values: Labels | null | undefined): Labels {
  const entries = Object.entries(values ?? {})
  return Object.fromEntries(entries.map(([name, value]) => [`${prefix}.${name}`, value]))
}

function withoutBlanks(values: Readonly<Record<string, string | undefined>>): Labels {
  const entries = Object.entries(values).flatMap(([name, value]) =>
    value ? [[name, value] as const] : [],
  )
  return Object.fromEntries(entries)
}
