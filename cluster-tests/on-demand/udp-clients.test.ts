/**
 * Tests the addresses that UDP clients and their servers see, with two nodes and an external
 * client. The first node has two addresses in each family.
 */
import { createSocket, type Socket } from 'node:dgram'
import { isIPv6 } from 'node:net'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { netnsHost } from '../../src/network/testing/netns-sockets.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { loadSpeaker } from '../harness/speaker.ts'
import { nodeIdOf } from '../harness/web.ts'

const CLIENT = 2
const SECOND_IPV4 = '172.31.157.77'
const SECOND_IPV6 = 'fd00:172:31:157::77'
/** Longer than the kernel's default timeout for UDP flows. */
const LATE_MS = 35_000

/** Replies with $ROUND and the client's address, after the delay that the datagram asks for. */
const SERVER = `
  const socket = dgram.createSocket('udp6', (delayMs, { port, address }) => {
    const reply = process.env.ROUND + ' ' + address.replace('::ffff:', '')
    setTimeout(() => socket.send(reply, port, address), Number(delayMs))
  }).bind(1700)`

/** A connected socket, which accepts replies only from the address and port that it called. */
interface Client {
  readonly socket: Socket
  readonly label: string
  /** The address that the server should see. It is empty behind the userspace proxy. */
  readonly address: string
  reply?: string
}

async function openClients(hosts: TestHosts, opened: DisposableStack): Promise<Client[]> {
  const clients: Client[] = []
  for (const host of [at(hosts.addresses, 0), SECOND_IPV4, at(hosts.addresses6, 0), SECOND_IPV6]) {
    const address = at(isIPv6(host) ? hosts.addresses6 : hosts.addresses, CLIENT)
    for (const port of [1701, 1702, 1703]) {
      const socket = opened.adopt(createSocket(isIPv6(host) ? 'udp6' : 'udp4'), (it) => it.close())
      await netnsHost(`/run/netns/${hosts.names[CLIENT]}`, address).bind(socket)
      await new Promise<void>((resolve) => {
        socket.connect(port, host, resolve)
      })
      // The host-mode service has no IPv6 network.
      const isProxied = port === 1702 && isIPv6(host)
      const client: Client = { socket, label: `${host} ${port}`, address: isProxied ? '' : address }
      // The port is closed while it has no server.
      socket.on('error', () => {})
      socket.on('message', (reply) => (client.reply = String(reply)))
      clients.push(client)
    }
  }
  return clients
}

async function untilAnswered(clients: readonly Client[], round: string): Promise<void> {
  await until(
    `replies in round ${round}`,
    async () => {
      const wrong = clients.filter(
        ({ reply = '', address }) => !reply.startsWith(`${round} ${address}`),
      )
      if (wrong.length === 0) return true
      throw new Error(wrong.map(({ label, reply }) => `${label}: ${reply}`).join('\n'))
    },
    60_000,
  )
}

testRequiring('namespaces', 'nftables')(
  'early UDP clients keep their address through updates, and get late replies',
  async (t) => {
    t.timeout(300_000)
    using hosts = new TestHosts('sktuc', '172.31.157', 3)
    hosts.run(0, 'ip', 'address', 'add', `${SECOND_IPV4}/24`, 'dev', 'eth0')
    hosts.run(0, 'ip', 'address', 'add', `${SECOND_IPV6}/64`, 'dev', 'eth0', 'nodad')
    await using swarm = await HostSwarm.formed(hosts, 2)
    const skein = (line: string, ...rest: string[]) =>
      skeinOk(swarm.node(0), ...line.split(' '), ...rest)
    const start = (line: string) =>
      skein(`${line} -d --stop-signal KILL --entrypoint /bin/node speaker:1 -e`, SERVER)
    await loadSpeaker(swarm.node(0))
    await skein('network create --ipv6 wide')
    await skein('network create --ipv6 --scope local -d bridge lan')

    using opened = new DisposableStack()
    const early = await openClients(hosts, opened)
    opened.use(setInterval(() => early.forEach(({ socket }) => socket.send('0')), 50))
    const id = await nodeIdOf(swarm.node(0))
    const create = `service create -e ROUND=1 --constraint node.id==${id}`
    await start(`${create} --name mesh --network wide -p 1701:1700/udp`)
    await start(`${create} --name direct -p published=1702,target=1700,protocol=udp,mode=host`)
    const run = 'run --name solo --network lan -p 1703:1700/udp'
    await start(`${run} -e ROUND=1`)
    await untilAnswered(early, '1')

    const update = 'service update -d --env-add ROUND=2'
    await skein(`${update} --constraint-rm node.id==${id} --constraint-add node.id!=${id} mesh`)
    await skein(`${update} direct`)
    await skein('rm --force solo')
    await start(`${run} -e ROUND=2`)
    await untilAnswered(early, '2')

    const waiting = await openClients(hosts, opened)
    for (const { socket } of waiting) socket.send(String(LATE_MS))
    await t.notThrowsAsync(untilAnswered(waiting, '2'))
  },
)
