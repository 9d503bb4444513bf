/**
 * Matches the limitations that nodes report with what services need. A node that uses the userspace
 * balancer has no data plane, so it has no overlays, DNS names or SCTP. Tasks on encrypted networks
 * run only on nodes that can encrypt packets.
 */
import { preconditionError } from '../../base/errors.ts'
import { byName } from '../../base/wording.ts'
import { JOURNALD } from '../../store/specs/log-driver.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { isEncrypted, type Network } from '../../store/tables/networks.ts'
import { limitationsOf } from '../../store/tables/node-limitations.ts'
import type { Limitation, ServiceNeed } from '../../store/tables/node-limitations.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import { resolveAttachments, findNetwork, isOverlay } from '../allocator/networks.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { WARNING_NAMES_MAX, namedList } from '../model/messages.ts'
import { enforcedRule, networkRules } from '../../policy/network/restrictions.ts'
import { serviceWorkload } from '../../policy/workload.ts'

export interface ServiceNeeds {
  /** The service's requirements for the nodes that run its tasks. */
  readonly ofOwnNodes: readonly ServiceNeed[]
  /** What it needs from every node, because each one serves the ports of the routing mesh. */
  readonly ofAllNodes: readonly ServiceNeed[]
}

export function serviceNeeds(store: StoreView, spec: ServiceSpec): ServiceNeeds {
  const { Resources: resources = {} } = spec.TaskTemplate
  const { MemoryBytes: memory = 0, NanoCPUs: cpus = 0, Pids: pids = 0 } = resources.Limits ?? {}
  const ports = spec.EndpointSpec?.Ports ?? []
  const logDriver = spec.TaskTemplate.LogDriver ?? store.cluster()?.spec.TaskDefaults?.LogDriver
  const uses: readonly (readonly [ServiceNeed, boolean])[] = [
    ['tasks', true],
    ['published-ports', ports.length > 0],
    ['overlay-networks', overlaysOf(store, spec).length > 0],
    ['network-rules', enforcedRule(networkRules(store), serviceWorkload(spec)) !== undefined],
    ['memory-limit', memory > 0],
    ['swap-limit', (resources.SwapBytes ?? -1) >= 0],
    ['swappiness', (resources.MemorySwappiness ?? -1) >= 0],
    ['cpu-limit', cpus > 0],
    ['pids-limit', pids > 0],
    [JOURNALD, logDriver?.Name === JOURNALD],
  ]
  return {
    ofOwnNodes: uses.flatMap(([need, isUsed]) => (isUsed ? [need] : [])),
    ofAllNodes: ports.some(({ PublishMode }) => PublishMode !== 'host') ? ['published-ports'] : [],
  }
}

export function affectsAny({ affects }: Limitation, needs: readonly ServiceNeed[]): boolean {
  return affects.some((need) => needs.includes(need))
}

/** Warns about the limitations of the nodes that could run the service or serve its ports. */
export function limitationWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  const { ofOwnNodes, ofAllNodes } = serviceNeeds(store, spec)
  const needsOf = (node: Node): readonly ServiceNeed[] =>
    node.spec.Availability !== 'drain' && meetsPlacement(spec.TaskTemplate, node)
      ? ofOwnNodes
      : ofAllNodes
  const found = store.list('nodes').flatMap((node) =>
    limitationsOf(node.description)
      .filter((limitation) => !limitation.isFailure && affectsAny(limitation, needsOf(node)))
      .map(({ message, advice }) => ({ node, text: `${message}; ${advice}` })),
  )
  return [...Map.groupBy(found, ({ text }) => text)].map(([text, group]) => {
    const names = group.map(({ node }) => node.description.hostname).toSorted(byName)
    return `${namedList('node', names, WARNING_NAMES_MAX)}: ${text}`
  })
}

/** Returns the overlay networks that a service's tasks join. */
function overlaysOf(store: StoreView, spec: ServiceSpec): readonly Network[] {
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
