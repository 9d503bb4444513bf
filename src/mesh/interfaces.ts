/**
 * The mesh's interface to the rest of Skein: authenticated requests and byte streams between
 * members, and each member's reachability. Callers address nodes by ID, and the mesh chooses the
 * connection. Raft has a separate transport (`raft-transport.ts`).
 */
import type { MeshRequests, MeshStream, Sent } from '../base/mesh-method.ts'

/** The mesh's view of a member, derived from the replicated node record. */
export interface Member {
  readonly nodeId: string
  readonly peerId: string
  /** Multiaddrs without the `/p2p/` part, best first. */
  readonly addresses: readonly string[]
  /** Whether traffic to or from the member is metered. Defaults to false. */
  readonly isMetered?: boolean
  /** Set if the member is behind the same metered uplink as this node, so a direct link is free. */
  readonly sharesUplink?: boolean
  /**
   * Two workers are linked only while they need to be. Omit the role to keep a permanent link,
   * which nodes on older releases require.
   */
  readonly role?: 'manager' | 'worker'
  /** Sorts members by where they are. Workers that are adjacent in this order become neighbours. */
  readonly locality?: string
}

/** Whether a member is reachable, and since when (monotonic milliseconds). */
export interface PeerState {
  readonly nodeId: string
  /** Whether this node has a link to the member, or expects that it could open one. */
  readonly reachable: boolean
  readonly sinceMs: number
  /** Whether the member has been unreachable ever since this node started. */
  readonly isUnseen?: boolean
  /**
   * `none` means that this node does not need a link at the moment. A request to such a member
   * first opens one, which costs both nodes a handshake.
   */
  readonly link: 'up' | 'connecting' | 'none'
  /** For a reachable member without a link, a linked member that does have a link to it. */
  readonly hub?: string | undefined
  /** Smoothed round-trip time of the link's pings. */
  readonly rttMs?: number | undefined
  /** The shortest round trip on the current connection, which load on either end does not raise. */
  readonly minRttMs?: number | undefined
  /** The member that relays the link. Undefined if the link is direct or down. */
  readonly via?: string | undefined
  /** The IP address at the other end of a direct link. */
  readonly address?: string | undefined
  /** Heartbeat interval of an idle metered link, or 0 if the link is not metered. */
  readonly meteredMs?: number
  /** The multiaddr that this node dialled. Undefined if the member opened the connection. */
  readonly dialled?: string | undefined
  /**
   * The newest log format that the member can read, as of its last connection. Undefined if it has
   * not connected since this process started.
   */
  readonly format?: number | undefined
  /**
   * The mesh protocol version that the member last used, if it differs from this node's. Such a
   * member is alive, but no link to it is possible.
   */
  readonly foreignVersion?: number | undefined
  /**
   * The addresses of two machines that are both running as this member, if that has been detected
   * (`duplicate-identity.ts`).
   */
  readonly duplicateAddresses?: readonly string[] | undefined
}

export interface RequestOptions {
  readonly signal?: AbortSignal
  /** Defaults to `REQUEST_TIMEOUT_MS`. */
  readonly timeoutMs?: number
  /**
   * Set for a request that goes to whichever members happen to be linked. It does not postpone the
   * release of a link that was opened on demand.
   */
  readonly isIncidental?: boolean
}

/** Default timeout of a request. */
export const REQUEST_TIMEOUT_MS = 10_000

/** Maximum size of one request or response on the control stream. */
export const CONTROL_MESSAGE_BYTES_MAX = 2 * 1024 * 1024

/** A duplex byte stream to a member, with back-pressure in both directions. */
export interface Duplex {
  readonly nodeId: string
  /** Bytes from the peer. Ends when the peer closes its side, and throws if the stream is reset. */
  readonly source: AsyncIterable<Uint8Array>
  /**
   * Resolves once the bytes are accepted and more can be written.
   * @throws UNAVAILABLE if the stream is reset
   */
  write(chunk: Uint8Array): Promise<void>
  /** Half-closes the stream, so that this side sends no more bytes. */
  end(): Promise<void>
  /** Resets the stream immediately in both directions. */
  abort(reason: Error): void
  /**
   * Resolves when the stream is closed: with undefined if both directions ended normally, and with
   * the error otherwise. This is the only way for a reader that is paused or finished to learn of a
   * reset. Never rejects.
   */
  closed(): Promise<Error | undefined>
}

/** The running mesh. Implemented by `mesh/mesh.ts`. */
export interface Mesh extends MeshRequests<[options?: RequestOptions]> {
  readonly self: Member
  /** Replaces the set of members, which should include this node, and updates the links. */
  setMembers(members: readonly Member[]): void
  /** Returns the state of every member except this node. */
  peers(): readonly PeerState[]
  /** Returns the state of one member, or undefined for this node and for non-members. */
  peer(nodeId: string): PeerState | undefined
  /**
   * Calls `listener` when a member becomes reachable or unreachable, or its path changes. Returns a
   * function that unsubscribes.
   */
  onPeer(listener: (peer: PeerState) => void): () => void
  /**
   * Opens a byte stream to the member's `handleStream` handler for `method`. If the caller or the
   * header is refused, reading from the stream throws.
   */
  openStream<Header>(
    nodeId: string,
    method: MeshStream<Header>,
    header: NoInfer<Sent<Header>>,
    options?: RequestOptions,
  ): Promise<Duplex>
  handleStream<Header>(
    method: MeshStream<Header>,
    handler: (header: NoInfer<Header>, stream: Duplex) => Promise<void>,
  ): void
}
