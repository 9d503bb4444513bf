/**
 * Derives a member's server ID from its name and opens its transport. Over the mesh, the ID is the
 * node ID of a key derived from the name; over TCP it is the name itself. Server addresses in the
 * configuration have the form `name@host:port`, so the configuration is enough to dial every
 * member.
 */
import { createHash } from 'node:crypto'
import type { Clock } from '../../../src/base/clock.ts'
import type { Logger } from '../../../src/base/log.ts'
import type { Random } from '../../../src/base/random.ts'
import { nodeKey } from '../../../src/identity/node-key.ts'
import { createMesh } from '../../../src/mesh/mesh.ts'
import { RaftTransport } from '../../../src/mesh/raft/raft-transport.ts'
import { TcpTransport, type Server, type Transport } from '../../../src/raft/index.ts'
import { LATEST_FORMAT } from '../../../src/store/format.ts'
import type { Peer, ServerSettings } from './protocol.ts'

interface Components {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/** A transport and a function that updates its peers. */
interface PeerTransport {
  readonly transport: Transport
  setPeers(peers: readonly Peer[]): void
}

/** Returns the server ID for a name. */
export function serverId(name: string, transport: ServerSettings['transport']): string {
  return transport === 'mesh' ? nodeKey(deriveSeed(name)).nodeId : name
}

/** Formats a peer as a server address for the configuration. */
export function formatAddress({ name, address }: Peer): string {
  return `${name}@${address}`
}

/** Parses a server's address into a peer. */
export function parsePeer({ address }: Server): Peer {
  const [name = '', hostAndPort = ''] = address.split('@')
  return { name, address: hostAndPort }
}

/** Starts listening. The transport dials the peers passed to `setPeers`. */
export function openTransport(
  components: Components,
  settings: ServerSettings,
): Promise<PeerTransport> {
  return settings.transport === 'mesh'
    ? openMesh(components, settings)
    : openTcp(components, settings)
}

async function openTcp(components: Components, { self }: ServerSettings): Promise<PeerTransport> {
  const transport = await TcpTransport.listen(components, { id: self.name, listen: self.address })
  const setPeers = (peers: readonly Peer[]): void => {
    transport.setPeers(new Map(peers.map(({ name, address }) => [name, address])))
  }
  return { transport, setPeers }
}

async function openMesh(components: Components, { self }: ServerSettings): Promise<PeerTransport> {
  const mesh = await createMesh(components, {
    privateKeySeed: deriveSeed(self.name),
    listenAddresses: [multiaddr(self.address)],
    format: LATEST_FORMAT,
  })
  const transport = new RaftTransport({ mesh, log: components.log })
  const setPeers = (peers: readonly Peer[]): void => {
    mesh.setMembers(
      peers.map(({ name, address }) => {
        const { nodeId, peerId } = nodeKey(deriveSeed(name))
        return { nodeId, peerId, addresses: [multiaddr(address)] }
      }),
    )
  }
  return { transport, setPeers }
}

function deriveSeed(name: string): Uint8Array {
  return createHash('sha256').update(`crash test, ${name}`).digest()
}

function multiaddr(address: string): string {
  const [host, port] = address.split(':')
  return `/ip4/${host}/tcp/${port}`
}
