/** Exposes the state of the mesh's links in the terms that `network/` uses. */
import { ignoreCode } from '../../base/errors.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import type { DrainPeers } from '../../network/drain/peer-progress.ts'
import { PROGRAMMED_METHOD } from '../../network/drain/drain-request.ts'
import { PEERS_PROGRAMMED_METHOD } from '../../network/drain/hub-progress.ts'
import type { PathLinks } from '../../network/paths/overlay-paths.ts'
import type { LinkState } from '../../network/servers/usable-links.ts'
import { featuresAt } from '../../store/features.ts'

type LinkSource = Pick<MeshHost, 'peers' | 'peer' | 'onPeer' | 'request' | 'connect'>

export class MeshPeerLinks implements PathLinks, DrainPeers {
  readonly #mesh: LinkSource

  constructor(mesh: LinkSource) {
    this.#mesh = mesh
  }

  connectedPeers(): readonly string[] {
    return this.#mesh.peers().flatMap(({ nodeId, reachable }) => (reachable ? [nodeId] : []))
  }

  readonly request: DrainPeers['request'] = (nodeId, body, options) =>
    this.#mesh.request(nodeId, PROGRAMMED_METHOD, body, { ...options, isIncidental: true })

  hubOf(nodeId: string): string | undefined {
    return this.#mesh.peer(nodeId)?.hub
  }

  readonly requestHub: DrainPeers['requestHub'] = (hub, body, options) =>
    this.#mesh.request(hub, PEERS_PROGRAMMED_METHOD, body, options)

  /** Returns `none` for non-members, and as soon as a link is considered dead. */
  linkTo(nodeId: string): LinkState {
    const peer = this.#mesh.peer(nodeId)
    if (peer?.reachable !== true) return 'none'
    return peer.via === undefined ? 'direct' : 'relayed'
  }

  relayTo(nodeId: string): string | undefined {
    return this.#mesh.peer(nodeId)?.via
  }

  meteredMs(nodeId: string): number {
    return this.#mesh.peer(nodeId)?.meteredMs ?? 0
  }

  answersEcho(nodeId: string): boolean {
    const { format, reachable = false } = this.#mesh.peer(nodeId) ?? {}
    // Only a sparse mesh has reachable members of an unknown format, and those all answer.
    return format === undefined ? reachable : featuresAt(format).meshPackets
  }

  checkLink(nodeId: string): void {
    // The mesh reports the outcome to its listeners.
    this.#mesh.connect(nodeId).catch(ignoreCode())
  }

  onChange(listener: () => void): () => void {
    return this.#mesh.onPeer(() => listener())
  }
}
