/**
 * Warns about nodes that cannot join a service's networks or serve its ports, based on what the
 * nodes report. A node that uses the userspace balancer has no data plane, so it has no overlays,
 * DNS names or SCTP. Tasks on encrypted networks run only on nodes that can encrypt packets.
 */
import { preconditionError } from '../../base/errors.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { isEncrypted, type Network } from '../../store/tables/networks.ts'
import { limitationsOf } from '../../store/tables/node-limitations.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { resolveAttachments, findNetwork, isOverlay } from '../allocator/networks.ts'
import { WARNING_NAMES_MAX } from '../model/messages.ts'

/** Returns the overlay networks that a service's tasks join. */
export function overlaysOf(store: StoreView, spec: ServiceSpec): readonly Network[] {
  const attachments = resolveAttachments(store, spec)
  if (typeof attachments === 'string') return []
  return attachments.flatMap(({ networkId }) => {
    const network = findNetwork(store, networkId)
    return network !== undefined && isOverlay(network) ? [network] : []
  })
}

/** Returns the network warnings for a new service. */
export function networkWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  const networks = overlaysOf(store, spec)
  if (networks.length === 0) return []
  const encrypted = networks.filter(isEncrypted)
  const names = (encrypted.length > 0 ? encrypted : networks).map(({ spec: { Name } }) => Name)
  const unsupported = store.list('nodes').filter((node) => {
    const { balancer, encrypts } = node.description
    // A node that did not choose this balancer reports a limitation, which has its own warning.
    const isReported = limitationsOf(node.description).some(({ affects }) =>
      affects.includes('overlay-networks'),
    )
    const isUnsupported =
      encrypted.length > 0 ? encrypts !== true : balancer.name === 'userspace' && !isReported
    return isUnsupported && meetsPlacement(spec.TaskTemplate, node)
  })
  if (unsupported.length === 0) return []
  const nodeList = hostnames(unsupported)
  const networkList = names.join(', ')
  const problem =
    encrypted.length > 0
      ? `tasks will not be scheduled on ${nodeList}, which cannot encrypt traffic on ${networkList}`
      : `tasks on ${nodeList} (userspace balancer) cannot join ${networkList}`
  return [`networks: ${problem}; run skein doctor to see why`]
}

/**
 * Returns a warning for each SCTP port that some nodes cannot serve.
 * @throws FAILED_PRECONDITION if the spec has an SCTP port and no node could serve it
 */
export function sctpWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  const ports = (spec.EndpointSpec?.Ports ?? []).filter(({ Protocol }) => Protocol === 'sctp')
  const nodes = ports.length === 0 ? [] : store.list('nodes')
  const unable = nodes.filter(({ description }) => description.balancer.name === 'userspace')
  if (unable.length === 0) return []
  return ports.map(({ PublishedPort: published, TargetPort: target }) => {
    const port = `port ${published ?? target}/sctp`
    if (unable.length < nodes.length)
      return `${port}: not served on ${hostnames(unable)}, where the userspace balancer is in use`
    const problem = 'no node uses a kernel balancer, which SCTP requires'
    throw preconditionError(`${port}: ${problem}; run skein doctor to see why`)
  })
}

function hostnames(nodes: readonly Node[]): string {
  const names = nodes.slice(0, WARNING_NAMES_MAX).map(({ description }) => description.hostname)
  return (
    names.join(', ') +
    (nodes.length > WARNING_NAMES_MAX ? ` and ${nodes.length - WARNING_NAMES_MAX} more` : '')
  )
}
