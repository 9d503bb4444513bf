/**
 * Checks the addresses on which a service publishes its ports (`published-addresses.ts`). No
 * request may open such a port on all addresses without an error or a warning.
 */
import { nameList } from '../../base/wording.ts'
import { features, releaseWithout } from '../../store/features.ts'
import { addressesOnNode, isLoopbackAddress } from '../../store/port-addresses.ts'
import {
  PUBLISH_LABEL,
  addressesOf,
  formatPublication,
  isSamePort,
  labelEntries,
  publicationsOf,
  type Publication,
} from '../../store/specs/published-addresses.ts'
import type { PortConfig, ServiceSpec } from '../../store/specs/spec.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { AllocatedPort } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { resolveAttachments } from '../allocator/networks.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { WARNING_NAMES_MAX } from '../model/messages.ts'

/** Returns the first reason why an entry of the label cannot take effect. */
export function portAddressProblem(store: StoreView, spec: ServiceSpec): string | undefined {
  const entries = labelEntries(spec.Labels)
  if (entries.length === 0) return undefined
  const attachments = resolveAttachments(store, spec)
  if (typeof attachments !== 'string' && attachments[0]?.networkId === 'host') {
    const reason = 'on network host, the program itself chooses the addresses that it listens on'
    return `ports cannot be published on one address: ${reason}`
  }
  const ports = spec.EndpointSpec?.Ports ?? []
  return entries.map((entry) => entryProblem(entry, ports)).find((text) => text !== undefined)
}

function entryProblem(entry: Publication, ports: readonly PortConfig[]): string | undefined {
  const text = formatPublication(entry)
  const matches = ports.filter((port) => isSamePort(port, entry.port)).length
  if (matches === 0) {
    const names = ports.map((port) => formatPublication({ port }))
    const published = `the service publishes ${nameList(names, WARNING_NAMES_MAX) || 'none'}`
    const advice = 'change or remove the entry together with its port'
    return `label ${PUBLISH_LABEL}: ${text} matches no port (${published}); ${advice}`
  }
  if (matches > 1) {
    return `${text} is also published in another mode or on all addresses; keep one of them`
  }
  if (entry.port.Protocol === 'sctp' && isLoopbackAddress(entry.address ?? '')) {
    return `${text}: SCTP cannot be published on a loopback address`
  }
  return undefined
}

/** Returns the warnings for a service that is created with `spec`, or updated from `current`. */
export function portAddressWarnings(
  store: StoreView,
  spec: ServiceSpec,
  current?: ServiceSpec,
): readonly string[] {
  const entries = labelEntries(spec.Labels)
  if (entries.length + labelEntries(current?.Labels).length === 0) return []
  if (!features(store).portAddresses) {
    const cause = `while a node runs Skein ${releaseWithout('portAddresses')} or earlier`
    const warning = `label ${PUBLISH_LABEL} has no effect ${cause}; ports are open on all addresses`
    return entries.length === 0 ? [] : [warning]
  }
  // Leave out the ports that still have addresses, because nothing has replaced them.
  const before = (current === undefined ? [] : publicationsOf(current)).filter(
    ({ port }) => addressesOf(entries, port).length === 0,
  )
  return (spec.EndpointSpec?.Ports ?? []).flatMap((port) => {
    const addresses = addressesOf(entries, port)
    const warning =
      addresses.length === 0
        ? openedWarning(port, before)
        : unservedWarning(store, spec, { port, addresses })
    return warning ?? []
  })
}

/** Warns if an open port is new, and has the number or the target of a port that had addresses. */
function openedWarning(port: PortConfig, before: readonly Publication[]): string | undefined {
  if (before.some((old) => old.address === undefined && isSamePort(old.port, port)))
    return undefined
  const { Protocol: protocol = 'tcp', PublishedPort: published = 0 } = port
  const related = before.filter(({ port: old, address }) => {
    if (address === undefined || (old.Protocol ?? 'tcp') !== protocol) return false
    return (
      old.TargetPort === port.TargetPort || (published !== 0 && old.PublishedPort === published)
    )
  })
  if (related.length === 0) return undefined
  const same = related.filter((old) => isSamePort(old.port, port))
  const names = (same.length > 0 ? same : related).map(formatPublication)
  const previous = `it was published only as ${nameList(names)}`
  return `port ${formatPublication({ port })} is now open on all addresses; ${previous}`
}

function unservedWarning(
  store: StoreView,
  spec: ServiceSpec,
  { port, addresses }: { readonly port: PortConfig; readonly addresses: readonly string[] },
): string | undefined {
  const { Protocol: protocol = 'tcp', PublishMode: publishMode = 'ingress' } = port
  const nodes = unservedNodes(store, spec, { protocol, publishMode, addresses })
  if (nodes.length === 0) return undefined
  const names = nodes.map(({ description }) => description.hostname).toSorted()
  const where =
    nodes.length === store.list('nodes').length ? 'any node' : nameList(names, WARNING_NAMES_MAX)
  const reason = `no address matches ${addresses.join(' or ')}`
  return `port ${formatPublication({ port })} is not served on ${where}: ${reason}`
}

/**
 * Returns the nodes that would serve a port if they had a matching address. In host mode, these are
 * the nodes that meet the service's constraints.
 */
export function unservedNodes(
  store: StoreView,
  spec: ServiceSpec,
  port: Pick<AllocatedPort, 'protocol' | 'publishMode' | 'addresses'>,
): Node[] {
  const isServing = (node: Node): boolean =>
    port.publishMode !== 'host' || meetsPlacement(spec.TaskTemplate, node)
  return store
    .list('nodes')
    .filter((node) => isServing(node) && addressesOnNode(port, node).length === 0)
}
