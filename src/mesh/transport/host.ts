/**
 * The only file that builds libp2p: TCP, Noise and Yamux. Liveness, reconnection, discovery and
 * limits are the mesh's own: libp2p's monitor resets busy connections, it gives a lost peer up
 * after half a minute, and its limits are made for an open network.
 *
 * The gate: a connection from a non-member's key is refused as soon as Noise has proven the
 * key, unless the join lane is open and has room. A refused stranger's own dial still succeeds on
 * its side, so every handler asks again who is calling.
 */
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import type {
  Connection,
  ConnectionGater,
  Libp2p,
  MultiaddrConnection,
  PrivateKey,
  Stream,
  Upgrader,
} from '@libp2p/interface'
import { peerIdFromString } from '@libp2p/peer-id'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import { parseMultiaddr, hostPortText, sourceOf, withoutPeerId } from '../addresses.ts'
import { withLinkLocal } from './link-local.ts'
import { noDatastore } from './no-datastore.ts'
import { QuietLines, quietNoise } from './idle-keepalive.ts'
import { quietLogger } from './silent-logger.ts'
import { HANDSHAKES_PER_SOURCE_MAX, Handshakes, NonMembers } from '../links/non-members.ts'
import type { Membership } from '../links/non-members.ts'
import { coalesceWrites } from './coalesced-writes.ts'
import { withSmallSegments } from './tcp-options.ts'
import { UnreadBytes } from './unread-bytes.ts'

/** Yamux window of each stream, fixed: what an unread stream may hold of this process's memory. */
export const STREAM_WINDOW_BYTES = 256 * 1024
/** Above the window, so that a paused stream is never reset for what was under way. */
export const READ_BUFFER_BYTES_MAX = 4 * 1024 * 1024
/** Above every writer's own limit; a stream beyond it is a bug and is reset. */
export const WRITE_BUFFER_BYTES_MAX = 8 * 1024 * 1024
/** Streams that one peer may have open, each a client's connection, say: see `unread-bytes.ts`. */
const STREAMS_PER_CONNECTION_MAX = 16_384
/** Room for 1,000 members dialled from both sides, and strangers. */
const CONNECTIONS_MAX = 2_100
/**
 * New connections a second from one address: many nodes may share one behind NAT or on a test host.
 */
const CONNECTIONS_PER_SECOND_PER_ADDRESS_MAX = 64
/** Connections in their handshake, from all sources. */
const PENDING_CONNECTIONS_MAX = 4 * HANDSHAKES_PER_SOURCE_MAX
/** Handshake and stream negotiation: a kilobyte each way, which some lines carry in seconds. */
export const UPGRADE_TIMEOUT_MS = 10_000
/** Above what callers wait, who know whether something comes. */
const DIAL_TIMEOUT_MS = 60_000

/** What the host is made of. */
interface HostOptions {
  /** Ed25519 seed, 32 bytes. */
  readonly privateKeySeed: Uint8Array
  /** Multiaddrs; empty = only dials. */
  readonly listenAddresses: readonly string[]
}

/** Who may connect. Asked at each connection, so answers may change. */
interface Gate extends Membership {
  /** Whether strangers may come as far as the join protocol. */
  admitsStrangers(): boolean
}

/** Takes a stream that a peer opened. The connection's `remotePeer` is proven. */
export type StreamHandler = (stream: Stream, connection: Connection) => void

/** A running libp2p. */
export interface Host {
  /** Where it listens, without `/p2p/…`, wildcard addresses resolved. */
  addresses(): readonly string[]
  /** Connections that are open now, in both directions. */
  connectionCount(): number
  /** To be told of streams that are opened here. */
  readonly unread: Pick<UnreadBytes, 'note'>
  /** `streamsMax`: how many of this protocol one connection may have; all when absent. */
  handle(protocol: string, handler: StreamHandler, streamsMax?: number): Promise<void>
  /**
   * A new connection; `peerId` undefined: whichever peer answers. `onProgress` is called when
   * somebody has answered, and after each step of the handshake.
   */
  dial(
    address: string,
    peerId: string | undefined,
    signal: AbortSignal,
    onProgress?: () => void,
  ): Promise<Connection>
  /**
   * Makes a connection of a wire that is not a socket, with the handshake and the multiplexer of
   * every other one. The far end must prove to be who the wire's address names.
   */
  upgradeOutbound(wire: MultiaddrConnection, signal: AbortSignal): Promise<Connection>
  /** The answering side of `upgradeOutbound`; its handlers are called as for any connection. */
  upgradeInbound(wire: MultiaddrConnection, signal: AbortSignal): Promise<void>
  /** Aborts every connection to `peerId`. */
  hangUp(peerId: string, cause: string): void
  stop(): Promise<void>
}

/** Builds and starts libp2p. @throws UNAVAILABLE when it cannot listen */
export async function startHost(
  components: { readonly clock: Clock },
  options: HostOptions,
  gate: Gate,
): Promise<Host> {
  const privateKey = await generateKeyPairFromSeed('Ed25519', options.privateKeySeed)
  const lines = new QuietLines()
  try {
    const strangers = new NonMembers(components.clock, gate)
    const gater = gateHooks(gate, strangers)
    const node = await createNode(options, { privateKey, gater, lines })
    node.addEventListener('connection:open', ({ detail }) => strangers.opened(detail))
    node.addEventListener('connection:close', ({ detail }) => strangers.closed(detail))
    return hostOver(node, { lines, unread: new UnreadBytes(components.clock) })
  } catch (error) {
    lines.close()
    throw notListening(options.listenAddresses, error)
  }
}

/** What the user can do about the commonest reasons. */
const LISTEN_FAULTS: Readonly<Record<string, string>> = {
  EADDRNOTAVAIL: 'this machine does not have that address now',
  EADDRINUSE: 'another program has that port',
  EACCES: 'this user may not use that port',
}

/** libp2p gives the reason as a text only, with stacks in it: its code is recognised here. */
function notListening(addresses: readonly string[], cause: unknown): SwarmError {
  const where = addresses.map((address) => hostPortText(parseMultiaddr(address))).join(', ')
  const code = /\bE[A-Z]{3,}\b/.exec(errorText(cause))?.[0] ?? ''
  const reason = LISTEN_FAULTS[code]
  const message = `mesh: cannot listen on ${where}`
  if (reason === undefined) return new SwarmError('UNAVAILABLE', message, { cause })
  return new SwarmError('UNAVAILABLE', `${message}: ${reason} (${code})`)
}

/** libp2p, and what makes connections of its wires. */
type SkeinNode = Libp2p<{ readonly wires: { readonly upgrader: Upgrader } }>

/** What a libp2p is made of besides its options. */
interface NodeParts {
  readonly privateKey: PrivateKey
  readonly gater: GateHooks
  readonly lines: QuietLines
}

function createNode(
  options: HostOptions,
  { privateKey, gater, lines }: NodeParts,
): Promise<SkeinNode> {
  return createLibp2p({
    privateKey,
    logger: quietLogger,
    addresses: { listen: [...options.listenAddresses] },
    transports: [withSmallSegments(withLinkLocal(tcp({ maxConnections: CONNECTIONS_MAX })))],
    connectionEncrypters: [coalesceWrites(quietNoise(lines), STREAM_WINDOW_BYTES)],
    streamMuxers: [muxer()],
    connectionGater: gater,
    connectionMonitor: { enabled: false },
    services: { wires: ({ upgrader }: { readonly upgrader: Upgrader }) => ({ upgrader }) },
    datastore: noDatastore,
    connectionManager: {
      maxConnections: CONNECTIONS_MAX,
      inboundConnectionThreshold: CONNECTIONS_PER_SECOND_PER_ADDRESS_MAX,
      maxIncomingPendingConnections: PENDING_CONNECTIONS_MAX,
      inboundUpgradeTimeout: UPGRADE_TIMEOUT_MS,
      inboundStreamProtocolNegotiationTimeout: UPGRADE_TIMEOUT_MS,
      outboundStreamProtocolNegotiationTimeout: UPGRADE_TIMEOUT_MS,
      dialTimeout: DIAL_TIMEOUT_MS,
      reconnectRetries: 0,
    },
  })
}

function muxer(): ReturnType<typeof yamux> {
  return yamux({
    enableKeepAlive: false,
    maxInboundStreams: STREAMS_PER_CONNECTION_MAX,
    maxOutboundStreams: STREAMS_PER_CONNECTION_MAX,
    streamOptions: {
      initialStreamWindowSize: STREAM_WINDOW_BYTES,
      maxStreamWindowSize: STREAM_WINDOW_BYTES,
      maxReadBufferLength: READ_BUFFER_BYTES_MAX,
      maxWriteBufferLength: WRITE_BUFFER_BYTES_MAX,
    },
  })
}

type GateHooks = Required<
  Pick<ConnectionGater, 'denyInboundConnection' | 'denyInboundEncryptedConnection'>
>

/** Asked when a connection comes, and when the key at its other end is proven. */
function gateHooks(gate: Gate, strangers: NonMembers): GateHooks {
  const handshakes = new Handshakes()
  return {
    denyInboundConnection: (wire) => !handshakes.begin(wire),
    denyInboundEncryptedConnection: (peerId, wire) => {
      handshakes.end(wire)
      if (gate.isMember(peerId.toString())) return false
      return !gate.admitsStrangers() || !strangers.admits(sourceOf(wire.remoteAddr.toString()))
    },
  }
}

/** What a host looks after besides libp2p. */
interface HostParts {
  readonly lines: QuietLines
  readonly unread: UnreadBytes
}

function hostOver(node: SkeinNode, { lines, unread }: HostParts): Host {
  const { upgrader } = node.services.wires
  return {
    addresses: () => node.getMultiaddrs().map((address) => withoutPeerId(address.toString())),
    connectionCount: () => node.getConnections().length,
    unread,
    handle: (protocol, handler, streamsMax = STREAMS_PER_CONNECTION_MAX) => {
      const take: StreamHandler = (stream, connection) => {
        unread.note(connection)
        handler(stream, connection)
      }
      const limits = {
        maxInboundStreams: streamsMax,
        maxOutboundStreams: STREAMS_PER_CONNECTION_MAX,
      }
      return node.handle(protocol, take, limits)
    },
    dial: (address, peerId, signal, onProgress) =>
      node.dial(multiaddr(peerId === undefined ? address : `${address}/p2p/${peerId}`), {
        signal,
        force: true,
        onProgress: ({ type }) => {
          if (type.startsWith('upgrader:')) onProgress?.()
        },
      }),
    upgradeOutbound: (wire, signal) => upgrader.upgradeOutbound(wire, { signal }),
    upgradeInbound: (wire, signal) => upgrader.upgradeInbound(wire, { signal }),
    hangUp: (peerId, cause) => {
      for (const connection of node.getConnections(peerIdFromString(peerId))) {
        connection.abort(new SwarmError('ABORTED', `connection: ${cause}`))
      }
    },
    stop: async () => {
      for (const connection of node.getConnections()) {
        connection.abort(new SwarmError('SHUTTING_DOWN', 'connection: this node is stopping'))
      }
      await node.stop()
      lines.close()
    },
  }
}
