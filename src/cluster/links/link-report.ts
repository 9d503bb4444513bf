/** How this node reaches the others, for people: measured when somebody asks. */
import type { LinkReport } from '../../api/ports.ts'
import type { Clock } from '../../base/clock.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import { probePath } from '../../mesh/links/path-probe.ts'

/** Of all members, or of one. */
export async function reportLinks(
  mesh: MeshHost,
  clock: Clock,
  nodeId?: string,
): Promise<readonly LinkReport[]> {
  const peers = mesh.peers().filter((peer) => nodeId === undefined || peer.nodeId === nodeId)
  return await Promise.all(
    peers.map(async (peer) => {
      const { reachable, via, address, rttMs } = peer
      const way = via === undefined ? 'direct' : 'relayed'
      const line = mesh.measure(peer.nodeId)
      const packetBytes = await probePath(mesh, clock, peer.nodeId)
      const delayMs = line?.rttMs ?? rttMs
      const known = withoutUndefined({ via, address, packetBytes, line, delayMs })
      return { nodeId: peer.nodeId, way: reachable ? way : 'none', ...known }
    }),
  )
}
