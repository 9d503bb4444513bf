/**
 * Tests published ports on a host with a second uplink and source routing. The containers' servers
 * are sockets of this process, which reply with the client's address.
 */
import { createSocket } from 'node:dgram'
import { createServer } from 'node:net'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { bindInNetns, listenInNetns, netnsHost } from '../../src/network/testing/netns-sockets.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { UdpClient, querySpeaker } from '../harness/speaker.ts'
import { IMAGE } from '../harness/swarm.ts'
import { namespaceOf } from '../harness/task-dns.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial

const [NODE, LAN_CLIENT, MODEM] = [0, 2, 3]
const PORTS = { ingress: 8081, host: 8082, standalone: 8083 } as const
const FAR = { ipv4: '198.51.100.7', ipv6: '2001:db8:f::7' } as const
const UPLINK = { ipv4: '192.168.90.1', ipv6: '2001:db8:90::1' } as const

/** Starts the containers, of which only the one with the ingress port is on the other node. */
async function publishPorts(swarm: HostSwarm, cleanup: DisposableStack): Promise<void> {
  const node = swarm.node(NODE)
  const sleep = [IMAGE, 'sleep', '1000']
  await skeinOk(node, 'network', 'create', '--ipv6', '--driver', 'overlay', 'six')
  await skeinOk(node, 'network', 'create', '--ipv6', '--driver', 'bridge', 'local')
  for (const mode of ['ingress', 'host'] as const) {
    const port = `--publish=mode=${mode},published=${PORTS[mode]},target=80`
    const place = `--constraint=node.hostname==${mode === 'host' ? 'n1' : 'n2'}`
    const flags = ['--name', mode, '--network=six', place, port, `${port},protocol=udp`]
    await skeinOk(node, 'service', 'create', '--detach', ...flags, ...sleep)
  }
  const ports = ['tcp', 'udp'].map((protocol) => `--publish=${PORTS.standalone}:80/${protocol}`)
  const id = await skeinOk(node, 'run', '--detach', '--network=local', ...ports, ...sleep)
  const tasks = await swarm.untilRunning(node, 2)
  const plain = (address = ''): string => address.replace('::ffff:', '')
  for (const name of [...tasks.map(namespaceOf), `skein-${id.trim()}`]) {
    const server = createServer((client) => client.end(plain(client.remoteAddress)))
    await listenInNetns(server, `/run/netns/${name}`, 80, '::')
    const socket = createSocket('udp6', (_text, from) => {
      socket.send(plain(from.address), from.port, from.address)
    })
    bindInNetns(socket, `/run/netns/${name}`, 80, '::')
    cleanup.defer(() => server.close())
    cleanup.defer(() => socket.close())
  }
}

function addUplink(hosts: TestHosts): void {
  const node = `ip link add wan up type veth peer name lan netns ${hosts.names[MODEM]}
    ip addr add ${UPLINK.ipv4}/24 dev wan; ip addr add ${UPLINK.ipv6}/64 dev wan nodad
    ip route add default via 192.168.90.254 table 100
    ip -6 route add default via 2001:db8:90::fe table 100
    ip rule add from ${UPLINK.ipv4} table 100 priority 1000
    ip -6 rule add from 2001:db8:90::/64 table 100`
  const modem = `ip link del eth0; ip link set lan up
    ip addr add 192.168.90.254/24 dev lan; ip addr add 2001:db8:90::fe/64 dev lan nodad
    ip addr add ${FAR.ipv4} dev lo; ip addr add ${FAR.ipv6} dev lo`
  hosts.run(NODE, 'sh', '-ec', node)
  hosts.run(MODEM, 'sh', '-ec', modem)
}

/** Waits until the ports answer over TCP and UDP, and the containers see the client's address. */
async function untilAnswered(
  namespace: string | undefined,
  { from, to }: { readonly from: string; readonly to: string },
  ports: readonly number[] = Object.values(PORTS),
): Promise<void> {
  const client = netnsHost(`/run/netns/${namespace}`, from)
  for (const port of ports) {
    const target = { host: to, port }
    await until(`TCP on ${to} ${port}`, async () => (await querySpeaker(client, target)) === from)
    using udp = await UdpClient.open(client, target)
    await until(`UDP on ${to} ${port}`, async () => (await udp.query()) === from)
  }
}

kernelTest('published ports follow the source routing of a second uplink', async (t) => {
  using hosts = new TestHosts('sktup', '172.31.97', 4)
  await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
  using cleanup = new DisposableStack()
  await publishPorts(swarm, cleanup)
  const shell = (script: string): string => hosts.run(NODE, 'sh', '-ec', script)
  const traces = (): string =>
    shell(`{ nft list tables; ip rule; ip -6 rule; grep -r . /proc/sys/net/ipv4/conf/*/src_v* -H; } |
      grep -E 'skein_uplinks|fwmark 0x[ef].000000|src_valid_mark:1' || true`)
  const untilTraces = (pattern: RegExp): Promise<unknown> =>
    until(`traces like ${pattern}`, () => Promise.resolve(pattern.test(traces())))
  const fromAfar = (to: string): Promise<void> =>
    untilAnswered(hosts.names[MODEM], { from: to.includes(':') ? FAR.ipv6 : FAR.ipv4, to })
  t.log(await skeinOk(swarm.node(NODE), 'info').then((text) => /.*balanc.*/i.exec(text)?.[0]))
  t.is(traces(), '', 'a host without source routing gets nothing')

  shell('sysctl -qw net.ipv4.conf.all.rp_filter=2')
  shell(`nft 'table inet other { chain c { type filter hook forward priority -300
    meta mark != 0 drop; }; }'`)
  addUplink(hosts)
  await untilTraces(/ip6 skein_uplinks/)
  for (const address of Object.values(UPLINK)) await fromAfar(address)
  t.notRegex(traces(), /src_valid_mark/)
  // A client on the first network gets its replies there. IPVS routes its own replies again.
  const fromLan = { from: hosts.addresses[LAN_CLIENT] ?? '', to: UPLINK.ipv4 }
  hosts.run(LAN_CLIENT, 'ip', 'route', 'add', UPLINK.ipv4, 'via', hosts.addresses[NODE] ?? '')
  await untilAnswered(hosts.names[LAN_CLIENT], fromLan, [PORTS.standalone])

  // The modem gets a new address, the first uplink fails, and the filter becomes strict.
  shell(`ip addr del ${UPLINK.ipv4}/24 dev wan; ip rule del priority 1000; ip route del default
    ip addr add 192.168.90.2/24 dev wan; ip rule add from 192.168.90.2 table 100 priority 1000
    ip route replace default via 192.168.90.254 table 100
    sysctl -qw net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.wan.rp_filter=1`)
  await untilTraces(/wan\/src_valid_mark/)
  await fromAfar('192.168.90.2')
  t.regex(shell('ip rule list priority 1000'), /^.*from 192.168.90.2 .*\n.*fwmark.*\n$/)

  shell('ip rule add fwmark 7 table 7 priority 2000')
  await untilTraces(/^(?![^]*src_valid_mark)/)
  shell('ip rule del priority 2000; nft flush ruleset')
  await untilTraces(/ip skein_uplinks[^]*src_valid_mark/)
  await swarm[Symbol.asyncDispose]()
  t.is(traces(), '', 'purging removes everything')
  t.regex(shell('ip rule'), /from 192.168.90.2 lookup 100/)
})
