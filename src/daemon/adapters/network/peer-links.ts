/** How the load balancer sees other nodes: the mesh's links, as `network/` names their states. */
import type { Mesh, RequestOptions } from '../../../mesh/ports.ts'
import type { AskedPeers } from '../../../network/drain/peer-lanes.ts'
import { PROGRAMMED_METHOD } from '../../../network/drain/drain-request.ts'
import type { PathLinks } from '../../../network/paths/overlay-paths.ts'
import type { LinkState } from '../../../network/servers/desired-servers.ts'
import { featuresAt } from '../../../store/features.ts'

/** Links of a mesh. */
export class MeshPeerLinks implements PathLinks, AskedPeers {
  readonly #mesh: Pick<Mesh, 'peers' | 'onPeer' | 'request'>

  constructor(mesh: Pick<Mesh, 'peers' | 'onPeer' | 'request'>) {
    this.#mesh = mesh
  }

  linked(): readonly string[] {
    return this.#mesh.peers().flatMap(({ nodeId, reachable }) => (reachable ? [nodeId] : []))
  }

  ask(nodeId: string, body: unknown, options: RequestOptions): Promise<unknown> {
    return this.#mesh.request(nodeId, PROGRAMMED_METHOD, body, options)
  }

  /** `none` from the moment at which the link counts as dead, and for non-members. */
  linkTo(nodeId: string): LinkState {
    const peer = this.#mesh.peers().find((one) => one.nodeId === nodeId)
    if (peer?.reachable !== true) return 'none'
    return peer.via === undefined ? 'direct' : 'relayed'
  }

  relayTo(nodeId: string): string | undefined {
    return this.#mesh.peers().find((one) => one.nodeId === nodeId)?.via
  }

  meteredMs(nodeId: string): number {
    return this.#mesh.peers().find((one) => one.nodeId === nodeId)?.meteredMs ?? 0
  }

  answersEcho(nodeId: string): boolean {
    const format = this.#mesh.peers().find((one) => one.nodeId === nodeId)?.format
    return format !== undefined && featuresAt(format).meshPackets
  }

  onChange(listener: () => void): () => void {
    return this.#mesh.onPeer(() => listener())
  }
}
