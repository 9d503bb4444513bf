/** What `image/` knows about other nodes, and how it reaches them. */
import type { MeshRequests, MeshStream, Sent } from '../base/mesh-method.ts'

/** Properties of the link between two nodes. */
export interface ImageLink {
  /** Round-trip time. */
  readonly rttMs?: number | undefined
  /** The node that relays the link; undefined for a direct link. */
  readonly via?: string | undefined
}

export interface NodePlace {
  /** The node's `skein.site` label, or '' if it has none. */
  readonly site: string
  /** Whether any node at the same site is a manager. */
  readonly hasManager: boolean
  readonly isMetered: boolean
}

export interface SiteMap {
  /** This node's ID. */
  readonly selfId: string
  placeOf(nodeId: string): NodePlace
}

/**
 * The interface through which `image/` reaches other nodes. `daemon/` implements it on top of the
 * mesh.
 */
export interface ImagePeers extends MeshRequests<
  [options: { readonly signal: AbortSignal; readonly timeoutMs?: number }]
> {
  /** Returns the IDs of the nodes that are currently reachable. */
  peers(): readonly string[]
  /** Returns the number of unreachable nodes. Without this method, there are none. */
  unreachableCount?(): number
  /**
   * Returns a hub that is linked to a reachable node, if this node is not. A request to such a node
   * first opens a link. Without this method, all peers are treated as linked.
   */
  hubOf?(nodeId: string): string | undefined
  /** Describes the link to a node. Without this method, all links are treated as equal. */
  linkOf?(nodeId: string): ImageLink
  /** Returns where the nodes are, or undefined if no node has a site. */
  sites?(): SiteMap | undefined
  /** Streams bytes from one peer, with credit-based flow control. */
  download<Header extends DownloadHeader>(
    nodeId: string,
    method: MeshStream<Header>,
    header: NoInfer<Sent<Header>>,
    options: { readonly signal: AbortSignal },
  ): AsyncIterable<Uint8Array>
  /** Registers the handler for other nodes' `download` calls. */
  handleDownload<Header extends DownloadHeader>(
    method: MeshStream<Header>,
    handler: NoInfer<DownloadHandler<Header>>,
  ): void
}

export interface DownloadHeader {
  /** The downloader's bandwidth limit, which `download` fills in. */
  readonly bytesPerSecond?: number | undefined
}

export type DownloadHandler<Header> = (header: Header, from: string) => AsyncIterable<Uint8Array>
