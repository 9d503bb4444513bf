/**
 * A node with three replicas and an external client, each in its own network namespace. The node
 * routes between them, so IPVS sees both directions. Every topology uses the same addresses, so two
 * topologies act as two nodes of one cluster with the same replicas.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { toIpv6Address } from '../../src/store/ipv6.ts'
import type { Backend, VirtualServer } from '../../src/network/interfaces.ts'
import { freshNamespace, shInNamespace } from './case.ts'
import type { PeerRequest } from './peer.ts'

const IPV6_PREFIX = 'fd12:3456::'
/** The node's address on the client's network. */
export const NODE_ADDRESS = '10.1.0.1'
/** The range of virtual addresses. */
const VIRTUAL_RANGE = '10.96.0.0'
/** The port that replicas listen on. */
const TARGET_PORT = 8_080
/** The client's consecutive addresses. */
export const CLIENT_ADDRESSES: readonly string[] = Array.from(
  { length: 24 },
  (_unused, index) => `10.1.0.${10 + index}`,
)

/** Returns the IPv6 address that corresponds to an IPv4 address. */
export function v6(address: string): string {
  return toIpv6Address(IPV6_PREFIX, address)
}

/** Returns the server and its IPv6 equivalent. */
export function bothFamilies(server: VirtualServer): VirtualServer[] {
  const { id, protocol, backends } = server
  const address = protocol === 'any' ? v6(server.address) : '::'
  const ipv6Backends = backends.map((each) => ({ ...each, address: v6(each.address) }))
  return [server, { ...server, id: `${id}/ipv6`, address, backends: ipv6Backends }]
}

/** Controls a `peer.ts` process that runs in a namespace. */
export class Peer {
  readonly netns: string
  readonly #process: ChildProcess
  #lastRequestId = 0

  constructor(netns: string) {
    this.netns = netns
    const args = [`--net=${netns}`, process.execPath, join(import.meta.dirname, 'peer.ts')]
    this.#process = spawn('nsenter', args, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
    this.#process.setMaxListeners(100)
  }

  async ready(): Promise<void> {
    await once(this.#process, 'message')
  }

  /** Stops the process. */
  end(): void {
    this.#process.kill()
  }

  /** Sends a command and returns the peer's reply. */
  request(request: PeerRequest): Promise<string> {
    this.#lastRequestId += 1
    const id = this.#lastRequestId
    return new Promise((resolve) => {
      const onMessage = (message: unknown): void => {
        const reply = message as { id: number; text: string }
        if (reply.id !== id) return
        this.#process.off('message', onMessage)
        resolve(reply.text)
      }
      this.#process.on('message', onMessage)
      this.#process.send({ id, request })
    })
  }
}

/** A node, its replicas `a`, `b`, `c`, and a client. */
export class Topology {
  /** The node's namespace. */
  readonly node: string
  /** A peer in the node's own namespace. */
  readonly self: Peer
  readonly client: Peer
  readonly replicas: readonly Peer[]

  private constructor(node: string) {
    this.node = node
    configureNode(node)
    this.replicas = ['a', 'b', 'c'].map((name) => {
      const netns = freshNamespace()
      connect(node, netns, `to-${name}`)
      shInNamespace(node, `ip link set to-${name} master br0`)
      assignAddress(netns, replicaAddress(name), '10.32.0.1')
      return new Peer(netns)
    })
    const outside = freshNamespace()
    connect(node, outside, 'to-client')
    shInNamespace(
      node,
      `ip addr add 10.1.0.1/24 dev to-client; ip addr add ${v6('10.1.0.1')}/120 dev to-client nodad`,
    )
    shInNamespace(
      outside,
      CLIENT_ADDRESSES.map((each) => `ip addr add ${each}/24 dev eth0`).join('\n'),
    )
    assignAddress(outside, '10.1.0.2', '10.1.0.1')
    this.client = new Peer(outside)
    this.self = new Peer(node)
  }

  /** Builds the network and starts the peers. `node` is the path of a namespace. */
  static async start(node = freshNamespace()): Promise<Topology> {
    const topology = new Topology(node)
    const { replicas, client, self } = topology
    await Promise.all([...replicas, client, self].map((peer) => peer.ready()))
    await Promise.all(
      replicas.map((peer, index) =>
        peer.request({ type: 'serve', name: 'abc'.charAt(index), port: TARGET_PORT }),
      ),
    )
    return topology
  }
}

/** Describes a replica as a backend. Use port 0 for virtual addresses. */
export function backend(name: string, weight = 1, port = TARGET_PORT): Backend {
  return { taskId: name, nodeId: 'n', local: true, address: replicaAddress(name), port, weight }
}

function replicaAddress(name: string): string {
  return `10.32.0.${11 + 'abc'.indexOf(name)}`
}

function configureNode(node: string): void {
  shInNamespace(
    node,
    `sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv4.conf.all.rp_filter=0 \
       net.ipv4.conf.default.rp_filter=0
     ip link add br0 type bridge; ip link set br0 up
     ip addr add 10.32.0.1/24 dev br0; ip addr add ${v6('10.32.0.1')}/120 dev br0 nodad
     ip route add local ${VIRTUAL_RANGE}/16 dev lo src 10.32.0.1
     ip -6 route add local ${v6(VIRTUAL_RANGE)}/112 dev lo`,
  )
}

/** Creates a veth pair from the node's device `name` to `eth0` in another namespace. */
function connect(node: string, netns: string, name: string): void {
  const inside = netns.split('/').at(-1) ?? ''
  shInNamespace(
    node,
    `ip link add ${name} type veth peer name eth0 netns ${inside}
     sysctl -qw net.ipv6.conf.${name}.accept_dad=0
     ip link set ${name} up`,
  )
  shInNamespace(netns, 'sysctl -qw net.ipv6.conf.eth0.accept_dad=0; ip link set eth0 up')
}

/** Gives `eth0` an address and a default route for both IPv4 and IPv6. */
function assignAddress(netns: string, address: string, gateway: string): void {
  shInNamespace(
    netns,
    `ip addr add ${address}/24 dev eth0 2>/dev/null; ip addr add ${v6(address)}/120 dev eth0 nodad
     ip route add default via ${gateway}; ip -6 route add default via ${v6(gateway)}`,
  )
}
