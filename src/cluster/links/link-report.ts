/** Reports how this node reaches the others. The links are measured on demand. */
import type { LinkReport, LinkState } from '../interfaces.ts'
import type { SwarmMember } from '../member.ts'
import type { Clock } from '../../base/clock.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { PeerState } from '../../mesh/interfaces.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import { probePath } from '../../mesh/links/path-probe.ts'

/** Reports the link to `nodeId`, or to every member if it is omitted. */
export async function reportLinks(
  mesh: MeshHost,
  clock: Clock,
  nodeId?: string,
): Promise<readonly LinkReport[]> {
  const peers = mesh.peers().filter((peer) => nodeId === undefined || peer.nodeId === nodeId)
  return await Promise.all(
    peers.map(async (listed) => {
      const peer = await withLink(mesh, listed)
      const { reachable, via, address, rttMs } = peer
      const route = via === undefined ? 'direct' : 'relayed'
      const line = mesh.measure(peer.nodeId)
      const packetBytes = await probePath(mesh, clock, peer.nodeId)
      const delayMs = line?.rttMs ?? rttMs
      const details = withoutUndefined({ via, address, packetBytes, line, delayMs })
      return { nodeId: peer.nodeId, way: reachable ? route : 'none', ...details }
    }),
  )
}

/** Opens a link to the member if it has none, and returns its state afterwards. */
async function withLink(mesh: MeshHost, peer: PeerState): Promise<PeerState> {
  try {
    await mesh.connect(peer.nodeId)
    return mesh.peer(peer.nodeId) ?? peer
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return { ...peer, reachable: false }
  }
}

type LinkedMember = Pick<SwarmMember, 'nodeId' | 'mesh' | 'duplicates'>

export function reachabilityOf(
  member: LinkedMember,
  nodeId: string,
): 'reachable' | 'unreachable' | 'unknown' {
  if (nodeId === member.nodeId) return 'reachable'
  const peer = member.mesh.peer(nodeId)
  if (peer === undefined) return 'unknown'
  return peer.reachable ? 'reachable' : 'unreachable'
}

export function linkStateOf(member: LinkedMember, nodeId: string): LinkState {
  const peer = member.mesh.peer(nodeId)
  const duplicateAddresses = member.duplicates.locationsOf(nodeId) ?? peer?.duplicateAddresses
  return { ...peer, duplicateAddresses }
}
