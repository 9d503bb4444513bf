/**
 * Tests ports that are published on one address, with real daemons on simulated hosts. The first
 * node uses the kernel's balancer and runs the replica. The second uses the userspace balancer, and
 * the third host is a client. Each host also has an address in a second subnet.
 */
import { createSocket } from 'node:dgram'
import { createServer } from 'node:net'
import test from 'ava'
import { at } from '../../src/base/assert.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import type { TestHost } from '../../src/network/testing/conformance-peers.ts'
import {
  bindInNetns,
  listenInNetns,
  netnsHost,
  rawSocket,
} from '../../src/network/testing/netns-sockets.ts'
import { IPPROTO_SCTP, requestOverSctp, serveSctp } from '../../src/network/testing/sctp.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { UdpClient, querySpeaker } from '../harness/speaker.ts'
import { IMAGE } from '../harness/swarm.ts'
import { namespaceOf } from '../harness/task-dns.ts'

const [KERNEL, USERSPACE, CLIENT] = [0, 1, 2]
const NODES = [KERNEL, USERSPACE]
const SUBNET = '172.31.130.0/24'
const PORT = { loopback: 8091, subnet: 8092, ipv6: 8093, host: 8094 } as const
/** Timeout for a datagram that should get no response. */
const SILENCE_MS = 200

/** The replica only holds a network namespace, in which this process opens the target ports. */
const IDLE_REPLICA = ['--health-cmd=true', '--health-interval=1s', IMAGE, 'sleep', '3600']

const missing = firstMissing('namespaces', 'nftables')
const kernelTest = testUnless(missing).serial
const dockerTest = testUnless(missing ?? firstMissing('docker')).serial

const fixtures: { readonly hosts: TestHosts; readonly swarm: HostSwarm }[] = []
const hosts = (): TestHosts => at(fixtures, 0).hosts
const manager = (): ReturnType<HostSwarm['node']> => at(fixtures, 0).swarm.node(KERNEL)
const primary = (host: number): string => at(hosts().addresses, host)
const primary6 = (host: number): string => at(hosts().addresses6, host)
const inSubnet = (host: number): string => `172.31.130.${host + 1}`
const netnsOf = (host: number): string => `/run/netns/${hosts().names[host]}`
const from = (host: number, address: string): TestHost => netnsHost(netnsOf(host), address)
const client = (): TestHost => from(CLIENT, inSubnet(CLIENT))

if (missing === undefined) {
  test.before(async () => {
    const created = new TestHosts('skt-o', '172.31.129', 3)
    const swarm = new HostSwarm(created, 2, [{}, { env: { SKEIN_BALANCER: 'userspace' } }])
    fixtures.push({ hosts: created, swarm })
    for (const host of [...NODES, CLIENT]) changeAddress(host, 'add', inSubnet(host))
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage(manager())
    const ports = [
      ...['80', '53/udp'].map((target) => `127.0.0.1:${PORT.loopback}:${target}`),
      ...['80', '53/udp', '9100/sctp'].map((target) => `${SUBNET}:${PORT.subnet}:${target}`),
      ...['::1', primary6(KERNEL)].map((address) => `[${address}]:${PORT.ipv6}:80`),
      `mode=host,published=${PORT.host},target=80,host_ip=${SUBNET}`,
    ]
    const flags = ['--name=web', '--constraint=node.role==manager', '--stop-grace-period=0s']
    const publish = ports.map((port) => `--publish=${port}`)
    await skeinOk(manager(), 'service', 'create', '-d', ...flags, ...publish, ...IDLE_REPLICA)
    await swarm.untilRunning(manager(), 1)
    await serveAsReplica()
    for (const node of NODES) await untilServed(client(), inSubnet(node), PORT.subnet)
  })
  test.after.always(async () => {
    for (const fixture of fixtures) {
      await fixture.swarm[Symbol.asyncDispose]()
      fixture.hosts[Symbol.dispose]()
    }
  })
}

function changeAddress(host: number, change: 'add' | 'del', address: string): void {
  hosts().run(host, 'ip', 'addr', change, `${address}/24`, 'dev', 'eth0')
}

function untilServed(source: TestHost, host: string, port: number): Promise<string> {
  return until(`${host}:${port} to respond`, () => querySpeaker(source, { host, port }))
}

/** Returns the protocols over which the replica responds. A UDP response is awaited for `waitMs`. */
async function reach(
  source: TestHost,
  host: string,
  port: number,
  waitMs?: number,
): Promise<string[]> {
  using udp = await UdpClient.open(source, { host, port })
  const responses = {
    tcp: await querySpeaker(source, { host, port }),
    udp: await udp.query(waitMs),
  }
  return Object.entries(responses).flatMap(([protocol, text]) => (text ? [protocol] : []))
}

/** Returns the replica's namespace, address and gateway. */
async function replica(): Promise<Record<'netns' | 'address' | 'gateway', string>> {
  const name = namespaceOf(at(await runningTasks(manager(), 'web'), 0))
  const route = runInside(name, 'ip', 'route', 'get', primary(KERNEL))
  const [, gateway = '', address = ''] = /via (\S+) .*src (\S+)/.exec(route) ?? []
  return { netns: `/run/netns/${name}`, address, gateway }
}

/** Responds over TCP with the client's address, and echoes datagrams. */
async function serveAsReplica(): Promise<void> {
  const { netns } = await replica()
  // A client that resets its connection is not an error.
  const tcp = createServer((socket) => socket.on('error', () => {}).end(socket.remoteAddress ?? ''))
  await listenInNetns(tcp.unref(), netns, 80)
  const udp = createSocket('udp4', (datagram, { address, port }) =>
    udp.send(datagram, port, address),
  )
  bindInNetns(udp, netns, 53)
  udp.unref()
}

kernelTest('a port on 127.0.0.1 answers on each node, and on no other address', async (t) => {
  const port = PORT.loopback
  for (const node of NODES) {
    t.deepEqual(await reach(from(node, '127.0.0.1'), '127.0.0.1', port), ['tcp', 'udp'])
    t.deepEqual(await reach(from(node, '::1'), '::1', port, SILENCE_MS), [])
    t.deepEqual(await reach(client(), inSubnet(node), port, SILENCE_MS), [])
    t.deepEqual(await reach(from(CLIENT, primary6(CLIENT)), primary6(node), port, SILENCE_MS), [])
  }
  const { netns, address, gateway } = await replica()
  for (const host of [gateway, primary(KERNEL)]) {
    t.deepEqual(await reach(netnsHost(netns, address), host, port, SILENCE_MS), [], host)
  }
})

kernelTest('a port on 127.0.0.1 stays private on a host that has route_localnet', async (t) => {
  hosts().run(CLIENT, 'ip', 'addr', 'del', '127.0.0.1/8', 'dev', 'lo')
  t.teardown(() => {
    hosts().run(CLIENT, 'ip', 'route', 'flush', '127.0.0.1')
    hosts().run(CLIENT, 'ip', 'addr', 'add', '127.0.0.1/8', 'dev', 'lo')
  })
  for (const host of [...NODES, CLIENT]) {
    hosts().run(host, 'sysctl', '-qw', 'net.ipv4.conf.all.route_localnet=1')
    t.teardown(() => void hosts().run(host, 'sysctl', '-qw', 'net.ipv4.conf.all.route_localnet=0'))
  }
  for (const node of NODES) {
    hosts().run(CLIENT, 'ip', 'route', 'replace', '127.0.0.1', 'via', inSubnet(node))
    await using plain = createServer((socket) => socket.end('reached'))
    await listenInNetns(plain, netnsOf(node), 8099, '127.0.0.1')
    t.is(await querySpeaker(client(), { host: '127.0.0.1', port: 8099 }), 'reached')
    t.deepEqual(await reach(client(), '127.0.0.1', PORT.loopback, SILENCE_MS), [])
  }
})

kernelTest("a port on a subnet answers only on each node's address in it", async (t) => {
  for (const node of NODES) {
    t.deepEqual(await reach(client(), inSubnet(node), PORT.subnet), ['tcp', 'udp'])
    t.deepEqual(await reach(client(), primary(node), PORT.subnet, SILENCE_MS), [])
    t.deepEqual(await reach(from(node, '127.0.0.1'), '127.0.0.1', PORT.subnet, SILENCE_MS), [])
  }
  const response = await untilServed(client(), inSubnet(KERNEL), PORT.subnet)
  t.is(response, inSubnet(CLIENT), "the kernel preserves the client's address")

  const { netns, address } = await replica()
  const server = rawSocket(netns, address, IPPROTO_SCTP)
  const sctp = rawSocket(netnsOf(CLIENT), inSubnet(CLIENT), IPPROTO_SCTP)
  t.teardown(() => [server, sctp].map((socket) => socket.close()))
  void serveSctp(server, 'web', 9100)
  const request = (host: string) => requestOverSctp(sctp, 30_000, { host, port: PORT.subnet })
  t.is((await request(inSubnet(KERNEL)))[0], `web ${inSubnet(CLIENT)}`)
  await t.throwsAsync(request(primary(KERNEL)))
})

kernelTest('IPv6 addresses and host-mode ports are restricted in the same way', async (t) => {
  const client6 = from(CLIENT, primary6(CLIENT))
  await untilServed(client6, primary6(KERNEL), PORT.ipv6)
  for (const node of NODES) await untilServed(from(node, '::1'), '::1', PORT.ipv6)
  await untilServed(client(), inSubnet(KERNEL), PORT.host)
  for (const [source, host, port] of [
    [client6, primary6(USERSPACE), PORT.ipv6],
    [client(), primary(KERNEL), PORT.ipv6],
    [client(), primary(KERNEL), PORT.host],
    [client(), inSubnet(USERSPACE), PORT.host],
  ] as const) {
    t.is(await querySpeaker(source, { host, port }), undefined, `${host} ${port}`)
  }
  t.is(
    await skeinOk(manager(), 'service', 'ps', '--format={{.Ports}}', 'web'),
    `${inSubnet(KERNEL)}:${PORT.host}->80/tcp`,
  )
})

kernelTest("a port follows a node's address, and a node without one is reported", async (t) => {
  for (const node of NODES) changeAddress(node, 'del', inSubnet(node))
  await until('the warning', async () => {
    const { stderr } = await skein(manager(), 'explain', 'web')
    return stderr.includes(
      `${PORT.subnet}:80 is not served on any node: no address matches ${SUBNET}`,
    )
  })
  t.regex(await skeinOk(manager(), 'service', 'ps', 'web'), /8094->80\/tcp \(no matching address\)/)
  t.notRegex(hosts().run(KERNEL, 'nft', 'list', 'ruleset'), /172\.31\.130\.1 \. tcp/)
  for (const node of NODES) changeAddress(node, 'add', inSubnet(node + 10))
  t.teardown(async () => {
    for (const node of NODES) {
      changeAddress(node, 'del', inSubnet(node + 10))
      changeAddress(node, 'add', inSubnet(node))
      await untilServed(client(), inSubnet(node), PORT.subnet)
    }
  })
  for (const node of NODES) await untilServed(client(), inSubnet(node + 10), PORT.subnet)
})

dockerTest('the docker CLI cannot open a port by accident', async (t) => {
  t.is((await docker(manager(), 'service', 'scale', '--detach', 'web=1')).code, 0)
  t.is((await docker(manager(), 'service', 'update', '-d', '--label-add=a=b', 'web')).code, 0)
  const move = ['--publish-rm=53/udp', '--publish-add=8095:53/udp']
  const { stderr } = await docker(manager(), 'service', 'update', '-d', ...move, 'web')
  t.regex(stderr, /127\.0\.0\.1:8091:53\/udp matches no port/)
  t.regex(await skeinOk(manager(), 'service', 'ls'), /127\.0\.0\.1:8091->53\/udp/)
  t.deepEqual(await reach(client(), primary(KERNEL), PORT.loopback, SILENCE_MS), [])
})

kernelTest('a port that was open on all addresses closes on the others', async (t) => {
  const port = 8096
  const server = [IMAGE, 'sh', '-c', 'exec nc -ll -p 80 -e echo hello']
  const flags = ['--name=open', '--constraint=node.role==manager', '--stop-grace-period=0s']
  await skeinOk(manager(), 'service', 'create', '-d', ...flags, `-p=${port}:80`, ...server)
  for (const node of NODES) await untilServed(client(), primary(node), port)
  await skeinOk(manager(), 'service', 'update', '-d', `--publish-add=${SUBNET}:${port}:80`, 'open')
  for (const node of NODES) {
    await until('the other address to close while the subnet is served', async () => {
      const query = (host: string) => querySpeaker(client(), { host, port })
      const responses = [await query(inSubnet(node)), await query(primary(node))]
      return responses[0] === 'hello' && responses[1] === undefined
    })
  }
  await until('the wildcard sockets to close', () => {
    const sockets = NODES.map((node) => hosts().run(node, 'ss', '-Hltn')).join('')
    return Promise.resolve(!sockets.includes(`0.0.0.0:${port}`))
  })
  t.notRegex(hosts().run(KERNEL, 'nft', 'list', 'ruleset'), /[{,]\s+tcp \. 8096/)
})

kernelTest('the restriction holds while the daemon is down', async (t) => {
  await manager().kill()
  t.deepEqual(await reach(client(), inSubnet(KERNEL), PORT.subnet), ['tcp', 'udp'])
  for (const port of [PORT.subnet, PORT.loopback]) {
    t.deepEqual(await reach(client(), primary(KERNEL), port, SILENCE_MS), [])
  }
  await manager().start()
  await untilServed(from(KERNEL, '127.0.0.1'), '127.0.0.1', PORT.loopback)
})
