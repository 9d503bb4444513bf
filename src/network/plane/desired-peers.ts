/** Derives the other nodes that this node's data plane reaches, and the path to each of them. */
import { baseAddressOf, ipv4Number } from '../../base/ipv4.ts'
import { nodeMac } from '../../host/kernel-names.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import type { TunnelReachability } from '../paths/tunnel-prober.ts'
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
    if (node.id === self.id || node.subnet === undefined) continue
    const { peer, note } = deriveCached(inputs, self, node, node.subnet)
    if (peer !== undefined) peers.push(peer)
    if (note !== undefined) notes.push(note)
  }
  return { peers, notes }
}

/** Everything besides a node's own row that its peer depends on. */
interface PathInputs {
  readonly self: Node
  readonly relay: Node | undefined
  readonly reachability: TunnelReachability
}

interface DerivedPeer {
  /** Undefined if the node cannot be reached. */
  readonly peer: DataPlanePeer | undefined
  readonly note: string | undefined
}

/** Cached by store row, so that a change to one node does not hash and parse all the others. */
const DERIVED_PEERS = new WeakMap<Node, PathInputs & DerivedPeer>()

function deriveCached(inputs: PeerInputs, self: Node, node: Node, subnet: string): DerivedPeer {
  const relayId = inputs.relayTo?.(node.id)
  const relay = relayId === undefined ? undefined : inputs.store.get('nodes', relayId)
  const reachability = inputs.reachabilityOf?.(node.id) ?? 'all'
  const cached = DERIVED_PEERS.get(node)
  if (cached?.self === self && cached.relay === relay && cached.reachability === reachability)
    return cached
  const path = { self, relay, reachability }
  const derived = { ...path, ...derivePeer(node, subnet, path) }
  DERIVED_PEERS.set(node, derived)
  return derived
}

function derivePeer(node: Node, subnet: string, path: PathInputs): DerivedPeer {
  const { self, relay, reachability } = path
  const { id: nodeId, advertiseHost, description } = node
  const obstacle = tunnelBlocker(node, self)
  const { kind, reason } = overlayPath(node, self, () => reachability)
  const isCarried = kind === 'mesh'
  let note: string | undefined
  if (isCarried) note = `node ${nodeId}: ${SLOW_PATH_NOTE}: ${reason}`
  else if (obstacle !== undefined || (kind === 'none' && hasKernelDataPlane(node))) {
    note = `node ${nodeId}: not reached over the overlay: ${obstacle ?? reason}`
  }
  if (!isCarried && obstacle !== undefined) return { peer: undefined, note }
  const tunnelAddress = baseAddressOf(subnet)
  const isRelayUsable = relay?.subnet !== undefined && tunnelBlocker(relay, self) === undefined
  const addresses = [advertiseHost, ...(description.addresses ?? [])]
  const peer = {
    nodeId,
    subnet,
    tunnelAddress,
    nextHop: isRelayUsable ? baseAddressOf(relay.subnet) : tunnelAddress,
    addresses: [...new Set(addresses)].filter(isTunnelEndpoint),
    macAddress: nodeMac(nodeId),
    mark: ipv4Number(tunnelAddress),
    ...(obstacle === undefined ? { underlayAddress: advertiseHost } : {}),
    ...(isCarried ? { isCarried } : {}),
  }
  return { peer, note }
}

/** Whether a network problem only says that a peer's containers are reached by a slower path. */
export function isSlowPathNote(problem: string): boolean {
  return problem.includes(SLOW_PATH_NOTE)
}
