/**
 * The label that publishes a service's ports on some of a node's addresses instead of all of them.
 * Docker's `PortConfig` has no address, and the docker CLI drops unknown fields when it updates a
 * service, so the label is the only part of a spec that holds the addresses.
 *
 * Its value is a list of entries in the short syntax of `--publish`, such as
 * `127.0.0.1:8091:80,10.1.0.0/16::53/udp`. Each entry names one of the spec's ports.
 */
import {
  ADDRESS_BITS,
  blockContains,
  formatIp,
  formatIpBlock,
  ipBlock,
  parseIp,
  parseIpBlock,
} from '../../base/ip-block.ts'
import type { Labels, PortConfig, ServiceSpec } from './spec.ts'

export const PUBLISH_LABEL = 'skein.publish'

/** A port, and one address or subnet to publish it on. Without one, it is open on all addresses. */
export interface Publication {
  readonly port: PortConfig
  readonly address?: string | undefined
}

const WILDCARDS: ReadonlySet<string> = new Set(['0.0.0.0', '::'])
const LINK_LOCAL = ['169.254.0.0/16', 'fe80::/10']
const ENTRY = /^(.+):(\d*):(\d+)(?:\/(tcp|udp|sctp))?$/

/**
 * Parses an address or subnet, with or without brackets, into its canonical form. A wildcard gives
 * no address. Returns the reason as a string if the text is invalid.
 */
export function parseHostAddress(text: string): { readonly address?: string } | string {
  const bare = text.trim().replace(/^\[(.*)\](\/\d+)?$/, '$1$2')
  if (bare === '') return {}
  const block = parseIpBlock(bare) ?? parseIp(bare)
  if (block === undefined) {
    return `"${text}" is not an IP address or subnet, such as 127.0.0.1, [::1] or 192.168.10.0/24`
  }
  if (LINK_LOCAL.some((range) => blockContains(ipBlock(range), block))) {
    return `a service cannot publish a port on the link-local address ${bare}`
  }
  if (block.prefix < ADDRESS_BITS[block.family]) return { address: formatIpBlock(block) }
  const address = formatIp(block.family, block.first)
  return WILDCARDS.has(address) ? {} : { address }
}

/** Puts an IPv6 address or subnet in brackets, so that a port can follow it. */
function bracketed(address: string): string {
  return address.includes(':') ? `[${address}]` : address
}

/** Formats a port as `--publish` accepts it: `127.0.0.1:8091:80`, `8053:53/udp` or `80`. */
export function formatPublication({ port, address }: Publication): string {
  const { PublishedPort: published = 0, TargetPort: target, Protocol: protocol = 'tcp' } = port
  const parts = [bracketed(address ?? ''), published || '', target].join(':')
  return `${parts.replace(/^:+/, '')}${protocol === 'tcp' ? '' : `/${protocol}`}`
}

/** Whether two ports have the same numbers and protocol, which is all that an entry names. */
export function isSamePort(a: PortConfig, b: PortConfig): boolean {
  return (
    a.TargetPort === b.TargetPort &&
    (a.PublishedPort ?? 0) === (b.PublishedPort ?? 0) &&
    (a.Protocol ?? 'tcp') === (b.Protocol ?? 'tcp')
  )
}

function splitEntries(value = ''): string[] {
  return value.split(/[\s,]+/).filter((entry) => entry !== '')
}

function parseEntry(text: string): Publication | string {
  const [, addressText, published, target, protocol = 'tcp'] = ENTRY.exec(text.toLowerCase()) ?? []
  if (addressText === undefined) {
    return `"${text}" is not ADDRESS:PUBLISHED:TARGET[/PROTOCOL], such as 127.0.0.1:8091:80`
  }
  const parsed = parseHostAddress(addressText)
  if (typeof parsed === 'string') return parsed
  if (parsed.address === undefined) return `"${text}" means all addresses; remove this entry`
  const Protocol = protocol === 'udp' || protocol === 'sctp' ? protocol : 'tcp'
  const port = { Protocol, TargetPort: Number(target), PublishedPort: Number(published) } as const
  return { port, address: parsed.address }
}

/** Completes an error message about the label's value, or returns undefined if it is valid. */
export function publishValueProblem(value: string): string | undefined {
  const entries = splitEntries(value).map(parseEntry)
  // An empty value is usually an unset variable, and would leave the ports open to everyone.
  if (entries.length === 0) return 'is empty; list ports such as 127.0.0.1:8091:80, or remove it'
  const problem = entries.find((entry) => typeof entry === 'string')
  return problem === undefined ? undefined : `is invalid: ${problem}`
}

/** Returns the label's entries. Skips invalid ones, which an older release may have stored. */
export function labelEntries(labels: Labels | undefined): readonly Publication[] {
  const entries = splitEntries(labels?.[PUBLISH_LABEL]).map(parseEntry)
  return entries.filter((entry) => typeof entry !== 'string')
}

/** Returns the addresses and subnets that `entries` give a port. None means all addresses. */
export function addressesOf(entries: readonly Publication[], port: PortConfig): string[] {
  const matching = entries.filter((entry) => isSamePort(entry.port, port))
  return [...new Set(matching.flatMap(({ address }) => address ?? []))].toSorted()
}

/** Appends ports to a spec. A port that is listed with several addresses is added once. */
export function withPublications(spec: ServiceSpec, added: readonly Publication[]): ServiceSpec {
  if (added.length === 0) return spec
  const ports = new Map(
    added.map(({ port, address }, index) => {
      const key = `${formatPublication({ port })} ${port.PublishMode ?? 'ingress'}`
      return [address === undefined ? index : key, port] as const
    }),
  )
  const Ports = [...(spec.EndpointSpec?.Ports ?? []), ...ports.values()]
  const withPorts = { ...spec, EndpointSpec: { ...spec.EndpointSpec, Ports } }
  const entries = added.filter(({ address }) => address !== undefined).map(formatPublication)
  if (entries.length === 0) return withPorts
  return withEntries(withPorts, [...splitEntries(spec.Labels?.[PUBLISH_LABEL]), ...entries])
}

/**
 * Removes publications from a spec, together with their entries. A port is removed with its last
 * address, so that it never becomes open on all of them.
 */
export function withoutPublications(
  spec: ServiceSpec,
  isRemoved: (publication: Publication) => boolean,
): ServiceSpec {
  const all = publicationsOf(spec)
  const removed = new Set(all.filter((publication) => isRemoved(publication)))
  if (removed.size === 0) return spec
  const kept = all.filter((publication) => !removed.has(publication))
  const Ports = [...new Set(kept.map(({ port }) => port))]
  const withPorts = { ...spec, EndpointSpec: { ...spec.EndpointSpec, Ports } }
  const stale = new Set([...removed].map(formatPublication))
  const before = splitEntries(spec.Labels?.[PUBLISH_LABEL])
  const after = before.filter((text) => {
    const entry = parseEntry(text)
    return typeof entry === 'string' || !stale.has(formatPublication(entry))
  })
  return after.length === before.length ? withPorts : withEntries(withPorts, after)
}

/** Lists each port of a spec once for each of its addresses, or once without an address. */
export function publicationsOf(spec: ServiceSpec): readonly Publication[] {
  const entries = labelEntries(spec.Labels)
  return (spec.EndpointSpec?.Ports ?? []).flatMap((port): Publication[] => {
    const addresses = addressesOf(entries, port)
    return addresses.length === 0 ? [{ port }] : addresses.map((address) => ({ port, address }))
  })
}

function withEntries(spec: ServiceSpec, entries: readonly string[]): ServiceSpec {
  const { [PUBLISH_LABEL]: _previous, ...others } = spec.Labels ?? {}
  const value = [...new Set(entries)].join(',')
  return { ...spec, Labels: value === '' ? others : { ...others, [PUBLISH_LABEL]: value } }
}
