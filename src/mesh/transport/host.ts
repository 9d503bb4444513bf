/**
 * The only file that configures libp2p: TCP, Noise and Yamux. The mesh implements liveness,
 * reconnection, discovery and limits itself, because libp2p resets busy connections in its
 * connection monitor, gives up on a lost peer after half a minute, and has limits designed for an
 * open network.
 *
 * The gate rejects a non-member's connection as soon as Noise has authenticated its key, unless the
 * join lane is open and has capacity. The dial still succeeds on the rejected side, so every
 * handler checks the caller again.
 */
import type { Socket, Server } from 'node:net'
import type {
  Transport,
  Connection,
  ConnectionGater,
  Libp2p,
  MultiaddrConnection,
  PrivateKey,
  Stream,
  Upgrader,
} from '@libp2p/interface'
import { privateKeyFromRaw } from '@libp2p/crypto/keys'
import { peerIdFromString } from '@libp2p/peer-id'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import { signingKey } from '../../identity/ed25519.ts'
import { parseMultiaddr, formatHostPort, rateLimitKey, withoutPeerId } from '../addresses.ts'
import { noDatastore } from './no-datastore.ts'
import { IdleKeepalives, keepaliveNoise } from './idle-keepalive.ts'
import { silentComponentLogger } from './silent-logger.ts'
import { HANDSHAKES_PER_SOURCE_MAX, Handshakes, NonMembers } from '../links/non-members.ts'
import type { Membership } from '../links/non-members.ts'
import { withDirectFrames } from './yamux-frames.ts'
import { withSmallSegments } from './tcp-options.ts'
import { ReadBufferLimiter } from './read-buffer-limiter.ts'

/** The fixed Yamux window of each stream, which bounds the memory that an unread stream can use. */
export const STREAM_WINDOW_BYTES = 256 * 1024
/** Larger than the window, so that data in flight never resets a paused stream. */
export const READ_BUFFER_BYTES_MAX = 4 * 1024 * 1024
/** Larger than every writer's own limit. A stream that exceeds it has a bug and is reset. */
export const WRITE_BUFFER_BYTES_MAX = 8 * 1024 * 1024
/**
 * Maximum open streams per peer. There may be one for each proxied client connection
 * (`read-buffer-limiter.ts`).
 */
const STREAMS_PER_CONNECTION_MAX = 16_384
/** Enough for 1,000 members dialled from both sides, plus non-members. */
const CONNECTIONS_MAX = 2_100
/**
 * Maximum new connections per second from one address. Many nodes may share an address behind NAT
 * or on a test host.
 */
const CONNECTIONS_PER_SECOND_PER_ADDRESS_MAX = 64
/** Maximum number of connections in their handshake, from all sources. */
const PENDING_CONNECTIONS_MAX = 4 * HANDSHAKES_PER_SOURCE_MAX
/**
 * Timeout for the handshake and stream negotiation. They exchange a kilobyte in each direction,
 * which takes seconds on some links.
 */
export const UPGRADE_TIMEOUT_MS = 10_000
/** libp2p's timeout for the same steps also covers the wait in a busy node's queue. */
export const QUEUED_UPGRADE_TIMEOUT_MS = 30_000
/** Longer than the callers' own timeouts, which can be extended as the handshake progresses. */
const DIAL_TIMEOUT_MS = 60_000

interface HostOptions {
  /** Ed25519 seed, 32 bytes. */
  readonly privateKeySeed: Uint8Array
  /** Multiaddrs to listen on. If empty, the host only dials. */
  readonly listenAddresses: readonly string[]
}

/** Decides who may connect. It is consulted for each connection, so its answers may change. */
interface Gate extends Membership {
  /** Whether non-members may connect to use the join protocol. */
  admitsNonMembers(): boolean
  /** Waits until an inbound handshake may start. Returns false if the connection should close. */
  admitHandshake?(isOpen: () => boolean): Promise<boolean>
}

/** Handles a stream that a peer opened. The connection's `remotePeer` is authenticated. */
export type StreamHandler = (stream: Stream, connection: Connection) => void

/** A running libp2p node. */
export interface Host {
  /** Returns the listen addresses, with wildcards resolved and without `/p2p/…`. */
  addresses(): readonly string[]
  /** Returns the number of open connections, both inbound and outbound. */
  connectionCount(): number
  /** Must be notified of streams that this side opens. */
  readonly readLimiter: Pick<ReadBufferLimiter, 'onStreamOpened'>
  /**
   * `maxStreams` limits the inbound streams of this protocol per connection. It defaults to the
   * overall limit.
   */
  handle(protocol: string, handler: StreamHandler, maxStreams?: number): Promise<void>
  /**
   * Opens a new connection. If `peerId` is undefined, any peer is accepted. `onProgress` is called
   * once the address has answered, and after each handshake step.
   */
  dial(
    address: string,
    peerId: string | undefined,
    signal: AbortSignal,
    onProgress?: () => void,
  ): Promise<Connection>
  /**
   * Runs the usual handshake and multiplexer over a transport that is not a socket. The peer must
   * authenticate as the one named in the transport's address.
   */
  upgradeOutbound(raw: MultiaddrConnection, signal: AbortSignal): Promise<Connection>
  /** The inbound side of `upgradeOutbound`. Stream handlers are called as for any connection. */
  upgradeInbound(raw: MultiaddrConnection, signal: AbortSignal): Promise<void>
  /** Stops applying the limits for non-members to a connection, and frees its slot. */
  exemptFromLimits(connection: Connection): void
  /** Aborts every connection to `peerId`. */
  hangUp(peerId: string, cause: string): void
  stop(): Promise<void>
}

/**
 * Builds and starts libp2p.
 * @throws UNAVAILABLE if it cannot listen
 */
export async function startHost(
  components: { readonly clock: Clock },
  options: HostOptions,
  gate: Gate,
): Promise<Host> {
  // libp2p would derive the public key in JavaScript, from large tables that it then keeps.
  const { seed, publicKey } = signingKey(options.privateKeySeed)
  const privateKey = privateKeyFromRaw(Uint8Array.of(...seed, ...publicKey))
  const keepalives = new IdleKeepalives()
  try {
    const nonMembers = new NonMembers(components.clock, gate)
    const gater = gateHooks(gate, nonMembers)
    const node = await createNode(options, { privateKey, gater, keepalives })
    node.addEventListener('connection:open', ({ detail }) => nonMembers.onOpen(detail))
    node.addEventListener('connection:close', ({ detail }) => nonMembers.onClose(detail))
    const readLimiter = new ReadBufferLimiter(components.clock)
    return wrapNode(node, { keepalives, readLimiter, nonMembers })
  } catch (error) {
    keepalives.close()
    throw listenError(options.listenAddresses, error)
  }
}

/** Explanations of the most common listen errors. */
const LISTEN_ERRORS: Readonly<Record<string, string>> = {
  EADDRNOTAVAIL: 'the address is not assigned to any interface',
  EADDRINUSE: 'the port is in use by another program',
  EACCES: 'permission denied for this port',
}

/** Extracts the error code from libp2p's message, which has it only as text among stack traces. */
function listenError(addresses: readonly string[], cause: unknown): SwarmError {
  const addressList = addresses.map((address) => formatHostPort(parseMultiaddr(address))).join(', ')
  const code = /\bE[A-Z]{3,}\b/.exec(errorText(cause))?.[0] ?? ''
  const reason = LISTEN_ERRORS[code]
  const message = `mesh: cannot listen on ${addressList}`
  if (reason === undefined) return new SwarmError('UNAVAILABLE', message, { cause })
  const advice = "to use another address, set --listen-addr or the daemon's SKEIN_LISTEN_ADDR"
  return new SwarmError('UNAVAILABLE', `${message}: ${reason} (${code}); ${advice}`)
}

/** A libp2p node that exposes its connection upgrader. */
type SkeinNode = Libp2p<{ readonly internals: { readonly upgrader: Upgrader } }>

interface NodeComponents {
  readonly privateKey: PrivateKey
  readonly gater: GateHooks
  readonly keepalives: IdleKeepalives
}

function createNode(
  options: HostOptions,
  { privateKey, gater, keepalives }: NodeComponents,
): Promise<SkeinNode> {
  return createLibp2p({
    privateKey,
    logger: silentComponentLogger,
    addresses: { listen: [...options.listenAddresses] },
    transports: [withSmallSegments(withLinkLocal(tcp({ maxConnections: CONNECTIONS_MAX })))],
    connectionEncrypters: [keepaliveNoise(keepalives)],
    streamMuxers: [withDirectFrames(muxer(), STREAM_WINDOW_BYTES)],
    connectionGater: gater,
    connectionMonitor: { enabled: false },
    services: { internals: ({ upgrader }: { readonly upgrader: Upgrader }) => ({ upgrader }) },
    datastore: noDatastore,
    connectionManager: {
      maxConnections: CONNECTIONS_MAX,
      inboundConnectionThreshold: CONNECTIONS_PER_SECOND_PER_ADDRESS_MAX,
      maxIncomingPendingConnections: PENDING_CONNECTIONS_MAX,
      inboundUpgradeTimeout: QUEUED_UPGRADE_TIMEOUT_MS,
      inboundStreamProtocolNegotiationTimeout: QUEUED_UPGRADE_TIMEOUT_MS,
      outboundStreamProtocolNegotiationTimeout: QUEUED_UPGRADE_TIMEOUT_MS,
      dialTimeout: DIAL_TIMEOUT_MS,
      addressDialTimeout: DIAL_TIMEOUT_MS,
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

/** Builds the hooks that run when a connection arrives and when its peer's key is authenticated. */
function gateHooks(gate: Gate, nonMembers: NonMembers): GateHooks {
  const handshakes = new Handshakes()
  return {
    denyInboundConnection: async (raw) =>
      !handshakes.begin(raw) ||
      (await gate.admitHandshake?.(() => raw.status === 'open')) === false,
    denyInboundEncryptedConnection: (peerId, raw) => {
      handshakes.end(raw)
      if (gate.isMember(peerId.toString())) return false
      return (
        !gate.admitsNonMembers() || !nonMembers.tryAdmit(rateLimitKey(raw.remoteAddr.toString()))
      )
    },
  }
}

/** The state that a host manages besides libp2p. */
interface HostComponents {
  readonly keepalives: IdleKeepalives
  readonly readLimiter: ReadBufferLimiter
  readonly nonMembers: NonMembers
}

function wrapNode(node: SkeinNode, { keepalives, readLimiter, nonMembers }: HostComponents): Host {
  const { upgrader } = node.services.internals
  return {
    addresses: () => node.getMultiaddrs().map((address) => withoutPeerId(address.toString())),
    connectionCount: () => node.getConnections().length,
    readLimiter,
    handle: (protocol, handler, maxStreams = STREAMS_PER_CONNECTION_MAX) => {
      const onStream: StreamHandler = (stream, connection) => {
        readLimiter.onStreamOpened(connection)
        handler(stream, connection)
      }
      const limits = {
        maxInboundStreams: maxStreams,
        maxOutboundStreams: STREAMS_PER_CONNECTION_MAX,
      }
      return node.handle(protocol, onStream, limits)
    },
    dial: (address, peerId, signal, onProgress) =>
      node.dial(multiaddr(peerId === undefined ? address : `${address}/p2p/${peerId}`), {
        signal,
        force: true,
        onProgress: ({ type }) => {
          if (type.startsWith('upgrader:')) onProgress?.()
        },
      }),
    upgradeOutbound: (raw, signal) => upgrader.upgradeOutbound(raw, { signal }),
    upgradeInbound: (raw, signal) => upgrader.upgradeInbound(raw, { signal }),
    exemptFromLimits: (connection) => nonMembers.onClose(connection),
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
      keepalives.close()
    },
  }
}

/**
 * Accepts connections from link-local addresses (`fe80::1%eth0`). Node includes the interface in
 * the remote address, which libp2p cannot parse. libp2p would close the connection, and the
 * dialling peer would see an encryption failure.
 *
 * Wraps a transport so that its listeners see link-local addresses without the interface.
 */
function withLinkLocal<C>(create: (components: C) => Transport): (components: C) => Transport {
  return (components) => {
    const transport = create(components)
    const createListener = transport.createListener.bind(transport)
    transport.createListener = (options) => {
      const listener = createListener(options)
      const { server } = listener as typeof listener & { readonly server: Server }
      server.prependListener('connection', dropInterface)
      return listener
    }
    return transport
  }
}

function dropInterface(socket: Socket): void {
  const [address, name] = socket.remoteAddress?.split('%') ?? []
  if (name !== undefined) Object.defineProperty(socket, 'remoteAddress', { value: address })
}
