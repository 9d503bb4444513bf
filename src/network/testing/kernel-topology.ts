/**
 * Network namespaces for testing the in-kernel load-balancing drivers. A node forwards between
 * clients and tasks, as the data plane would. Replies pass through the node, so no masquerading is
 * needed.
 *
 *     client 10.9.0.2 ── 10.9.0.1 node 10.32.<n>.1 ── 10.32.<n>.2 task n
 *         fd09::2         fd09::1      fd32:<n>::1     fd32:<n>::2
 *
 * Packets to 10.32.0.66 and fd32:0::66 reach task 0 with the wrong MAC and are silently dropped.
 */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SYSTEM_PATH } from '../../base/testing/system-path.ts'
import { NEIGHBOURS, type ClientHost, type Topology } from './conformance-peers.ts'
import type { Native } from '../../host/addon.ts'
import { netnsHost } from './netns-sockets.ts'

/** The node's address as seen by clients. */
export const NODE_ADDRESS = '10.9.0.1'
export const NODE_ADDRESS_6 = 'fd09::1'
/** The ranges of virtual addresses, which are delivered locally on the node. */
const VIRTUAL_RANGE = '10.96.0.0/16'
const VIRTUAL_RANGE_6 = 'fd96::/64'
const BLACK_HOLE = { ipv4: '10.32.0.66', ipv6: 'fd32:0::66', mac: '02:00:00:00:00:66' } as const

/** A kernel topology, with extra members for driver tests. */
export interface KernelTopology extends Topology {
  /** Path of the node's namespace, in which the driver runs. */
  readonly netns: string
  /** Path of the clients' namespace. */
  readonly clientNetns: string
  /** Paths of the tasks' namespaces. */
  readonly taskNetns: readonly string[]
  /** Runs a shell command in the node's namespace and returns its output. */
  readonly run: (command: string) => string
  /** The same topology with IPv6 addresses. */
  readonly ipv6: Topology
  readonly remove: () => Promise<void>
}

/** Creates a node with one client namespace and `tasks` task namespaces. */
export async function makeKernelTopology(native: Native, tasks: number): Promise<KernelTopology> {
  const namespaces = new Namespaces(native)
  const node = await namespaces.make('node')
  runIn(node, 'ip link set lo up && echo 1 > /proc/sys/net/ipv4/ip_forward')
  runIn(node, 'echo 1 > /proc/sys/net/ipv6/conf/all/forwarding')
  const client = await namespaces.plug(node, { name: 'client', prefix: '10.9.0', prefix6: 'fd09' })
  runIn(node, `ip route replace local ${VIRTUAL_RANGE} dev lo src ${NODE_ADDRESS}`)
  runIn(node, `ip route replace local ${VIRTUAL_RANGE_6} dev lo src ${NODE_ADDRESS_6}`)
  const taskNetns: string[] = []
  const backends = []
  const backends6 = []
  for (let index = 0; index < tasks; index += 1) {
    const link = { name: `task${index}`, prefix: `10.32.${index}`, prefix6: `fd32:${index}` }
    const netns = await namespaces.plug(node, link)
    taskNetns.push(netns)
    backends.push(netnsHost(netns, `${link.prefix}.2`))
    backends6.push(netnsHost(netns, `${link.prefix6}::2`))
  }
  for (const address of tasks === 0 ? [] : [BLACK_HOLE.ipv4, BLACK_HOLE.ipv6]) {
    runIn(node, `ip neigh replace ${address} lladdr ${BLACK_HOLE.mac} dev task0 nud permanent`)
  }
  return {
    driver: 'kernel',
    listenAddress: '0.0.0.0',
    clients: { ...netnsHost(client, '10.9.0.2'), dialAddress: NODE_ADDRESS },
    neighbours: addClientAddresses(client, '10.9.0.N/24', NODE_ADDRESS),
    backends,
    silentAddress: BLACK_HOLE.ipv4,
    ipv6: {
      driver: 'kernel',
      listenAddress: '::',
      clients: { ...netnsHost(client, 'fd09::2'), dialAddress: NODE_ADDRESS_6 },
      neighbours: addClientAddresses(client, 'fd09::N/64', NODE_ADDRESS_6),
      backends: backends6,
      silentAddress: BLACK_HOLE.ipv6,
    },
    netns: node,
    clientNetns: client,
    taskNetns,
    run: (command) => runIn(node, command),
    remove: () => namespaces.remove(),
  }
}

/** The namespaces of one topology. */
class Namespaces {
  readonly #native: Native
  readonly #directory = mkdtempSync(join(tmpdir(), 'skein-topology-'))
  readonly #created: string[] = []

  constructor(native: Native) {
    this.#native = native
  }

  async make(name: string): Promise<string> {
    const path = join(this.#directory, name)
    await this.#native.createNetns(path)
    this.#created.push(path)
    return path
  }

  /** Creates a namespace with a veth pair to the node, which acts as its gateway. */
  async plug(
    node: string,
    link: { readonly name: string; readonly prefix: string; readonly prefix6: string },
  ): Promise<string> {
    const { name, prefix, prefix6 } = link
    const path = await this.make(name)
    runIn(node, `ip link add ${name} type veth peer name eth0 netns ${path}`)
    runIn(node, `ip addr add ${prefix}.1/24 dev ${name} && ip link set ${name} up`)
    runIn(node, `ip addr add ${prefix6}::1/64 dev ${name} nodad`)
    runIn(path, `ip link set lo up; ip addr add ${prefix}.2/24 dev eth0; ip link set eth0 up`)
    runIn(path, `ip addr add ${prefix6}::2/64 dev eth0 nodad`)
    runIn(path, `ip route add default via ${prefix}.1; ip route add default via ${prefix6}::1`)
    return path
  }

  async remove(): Promise<void> {
    for (const path of this.#created) await this.#native.removeNetns(path)
    rmSync(this.#directory, { recursive: true })
  }
}

/** Adds more addresses to the client, replacing the `N` in `prefix` with successive numbers. */
function addClientAddresses(client: string, prefix: string, dialAddress: string): ClientHost[] {
  const nodad = prefix.includes(':') ? 'nodad' : ''
  return Array.from({ length: NEIGHBOURS }, (_, index) => {
    const cidr = prefix.replace('N', String(20 + index))
    runIn(client, `ip addr add ${cidr} dev eth0 ${nodad}`)
    return { ...netnsHost(client, cidr.split('/')[0] ?? ''), dialAddress }
  })
}

function runIn(netns: string, command: string): string {
  return execFileSync('nsenter', [`--net=${netns}`, 'sh', '-c', command], {
    encoding: 'utf8',
    env: { PATH: SYSTEM_PATH },
  })
}
