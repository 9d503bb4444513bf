/** Derives the other nodes that this node's data plane reaches, and the path to each of them. */
import { baseAddressOf, ipv4Number } from '../../base/ipv4.ts'
import { nodeMac } from '../../host/kernel-names.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import { hasKernelDataPlane, isTunnelEndpoint, overlayPath, tunnelBlocker } from '../underlay.ts'
import type { ReachabilityLookup } from '../underlay.ts'

const SLOW_PATH_NOTE = 'its containers are reached through the mesh or WireGuard, which is slower'

export interface PeerInputs {
  readonly store: StoreView
  /** Returns the relay node for `nodeId`, or undefined for a direct path, which is the default. */
  readonly relayTo?: ((nodeId: string) => string | undefined) | undefined
  readonly reachabilityOf?: ReachabilityLookup
}

/** A node that is reached over the overlay. */
export interface DataPlanePeer {
  readonly nodeId: string
  /** For example `10.32.2.0/24`. */
  readonly subnet: string
  /** The peer's address inside the tunnel, which is the base address of its subnet. */
  readonly tunnelAddress: string
  /** The peer's tunnel address, or that of the node that relays for it. */
  readonly nextHop: string
  /** The peer's underlay address; undefined if no tunnel can reach it. */
  readonly underlayAddress?: string
  /** True if packets to the peer go over the mesh because the tunnel is blocked. */
  readonly isCarried?: true
  /** All IPv4 and IPv6 addresses from which the peer contacts other nodes. */
  readonly addresses: readonly string[]
  readonly macAddress: string
  /**
   * The mark for connections that arrived through this peer, and the number of the routing table
   * that leads back to the peer. The mark is even; its lowest bit selects the encrypted path.
   */
  readonly mark: number
}

/** Returns the peers, and notes on the nodes that the overlay's tunnels do not reach. */
export function buildPeers(
  inputs: PeerInputs,
  self: Node,
): { readonly peers: DataPlanePeer[]; readonly notes: string[] } {
  const peers: DataPlanePeer[] = []
  const notes: string[] = []
  for (const node of inputs.store.list('nodes')) {
    const { id, subnet } = node
    if (id === self.id || subnet === undefined) continue
    const obstacle = tunnelBlocker(node, self)
    const { kind, reason } = overlayPath(node, self, inputs.reachabilityOf)
    const isCarried = kind === 'mesh'
    if (isCarried) notes.push(`node ${id}: ${SLOW_PATH_NOTE}: ${reason}`)
    else if (obstacle !== undefined || (kind === 'none' && hasKernelDataPlane(node))) {
      notes.push(`node ${id}: not reached over the overlay: ${obstacle ?? reason}`)
    }
    if (!isCarried && obstacle !== undefined) continue
    const tunnel = obstacle === undefined ? { underlayAddress: node.advertiseHost } : {}
    peers.push({
      ...buildPeer(inputs, self, node, subnet),
      ...tunnel,
      ...(isCarried ? { isCarried } : {}),
    })
  }
  return { peers, notes }
}

/** Builds the peer fields that do not depend on the path to its tasks. */
function buildPeer(
  { store, relayTo }: PeerInputs,
  self: Node,
  node: Node,
  subnet: string,
): DataPlanePeer {
  const peer = DIRECT_PEERS.get(node) ?? buildDirectPeer(node, subnet)
  DIRECT_PEERS.set(node, peer)
  const relayId = relayTo?.(node.id)
  const relay = relayId === undefined ? undefined : store.get('nodes', relayId)
  const isUsable = relay?.subnet !== undefined && tunnelBlocker(relay, self) === undefined
  return isUsable ? { ...peer, nextHop: baseAddressOf(relay.subnet) } : peer
}

/** Cached by store row, so that a change to one node does not hash and parse all the others. */
const DIRECT_PEERS = new WeakMap<Node, DataPlanePeer>()

function buildDirectPeer(node: Node, subnet: string): DataPlanePeer {
  const { id: nodeId, advertiseHost, description } = node
  const tunnelAddress = baseAddressOf(subnet)
  const addresses = [advertiseHost, ...(description.addresses ?? [])]
  return {
    nodeId,
    subnet,
    tunnelAddress,
    nextHop: tunnelAddress,
    addresses: [...new Set(addresses)].filter(isTunnelEndpoint),
    macAddress: nodeMac(nodeId),
    mark: ipv4Number(tunnelAddress),
  }
}
