/**
 * Tests IPv6, UDP, SCTP and client affinity with real daemons and containers, using three simulated
 * hosts, external clients and the kernel balancer (nftables or IPVS). UDP and affinity are also
 * tested with the userspace balancer. Every response names the replica and the client address that
 * it saw.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import test from 'ava'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { rawSocket, netnsHost } from '../../src/network/testing/netns-sockets.ts'
import { LOOPBACK_TOPOLOGY, type TestHost } from '../../src/network/testing/conformance-peers.ts'
import { IPPROTO_SCTP, requestOverSctp, serveSctp } from '../../src/network/testing/sctp.ts'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { pollFlows, tallyResponses, openFlows } from '../harness/census.ts'
import { UdpClient, loadSpeaker, querySpeaker, speakerCommand } from '../harness/speaker.ts'
import { IMAGE, TestSwarm, type TaskJson } from '../harness/swarm.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'
import { runningTasks, taskHost } from '../harness/running-tasks.ts'
import { nodeIdOf } from '../harness/web.ts'

const NODES = 3
const CLIENT = 3
const REPLICAS = 6
/** With this many connections, a replica is missed by chance once in six million runs. */
const REQUESTS = 16 * REPLICAS
const CLIENTS = 12
/** The subnet of the nodes that share a network stack: 127.86.0.1, … */
const LOOPBACK_SUBNET = 86
const PORT = { web: 8081, old: 8082, sticky: 8083, udp: 8053, sctp: 9000 } as const
/** Response timeout. It must be longer than any stall of the test process itself. */
const LONG_TIMEOUT_MS = 3_000
/**
 * A shorter timeout for phases in which losses are expected. The next datagram is sent when it
 * expires.
 */
const SHORT_TIMEOUT_MS = 300
/**
 * Time for an address announcement to reach all nodes. It takes under a second unless the machine
 * is busy.
 */
const PROPAGATION_MS = 10_000
/** A task's host name is its ID, truncated to this length. */
const SHORT_ID_LENGTH = 12

const missing = firstMissing('namespaces', 'nftables')
const kernelTest = testUnless(missing).serial

interface Fixture {
  readonly hosts: TestHosts
  readonly swarm: HostSwarm
}

const fixtures: Fixture[] = []

function fixture(): Fixture {
  const [first] = fixtures
  if (first === undefined) throw new Error('the swarm was not created')
  return first
}

if (missing === undefined) {
  test.before(async () => {
    const hosts = new TestHosts('skt-p', '172.31.83', NODES + 1)
    const swarm = new HostSwarm(hosts, NODES)
    fixtures.push({ hosts, swarm })
    await swarm.start()
    await swarm.form(NODES)
    await loadSpeaker(swarm.node(0))
    await skeinOk(swarm.node(0), 'network', 'create', '--ipv6', 'six')
    const create = ['service', 'create', '--detach', '--restart-delay', '0s']
    const ports = ['-p', `${PORT.web}:80`, '-p', `${PORT.udp}:53/udp`]
    const web = ['--name', 'web', '--network', 'six', ...ports, '--replicas', String(REPLICAS)]
    const grace = ['--stop-grace-period', '5s']
    await skeinOk(swarm.node(0), ...create, ...web, ...grace, ...speakerCommand())
    await swarm.untilRunning(swarm.node(0), REPLICAS, 120_000)
  })
  test.after.always(async () => {
    for (const { hosts, swarm } of fixtures) {
      await swarm[Symbol.asyncDispose]()
      hosts[Symbol.dispose]()
    }
  })
}

function clientHost(index = 0, family: 'ipv4' | 'ipv6' = 'ipv6'): TestHost {
  const { hosts } = fixture()
  const addresses = family === 'ipv6' ? hosts.addresses6 : hosts.addresses
  const clientAddress = addresses[CLIENT] ?? ''
  const extraAddress =
    family === 'ipv6' ? clientAddress.replace(/::\d+$/, `::1${index}`) : `172.31.83.1${index}`
  const netns = `/run/netns/${hosts.names[CLIENT]}`
  return netnsHost(netns, index === 0 ? clientAddress : extraAddress)
}

function tasksOf(service: string): Promise<TaskJson[]> {
  return runningTasks(fixture().swarm.node(0), service)
}

/** Returns a task of the service on this host. */
async function taskOn(service: string, host: number): Promise<TaskJson> {
  const nodeId = await nodeIdOf(fixture().swarm.node(host))
  const match = (await tasksOf(service)).find((task) => task.NodeID === nodeId)
  if (match === undefined) throw new Error(`no task of ${service} on host ${host}`)
  return match
}

kernelTest(
  'published ports respond over IPv6 on every host and preserve the client address',
  async (t) => {
    const { hosts } = fixture()
    await until('all replicas to respond', async () => {
      const { names } = await tallyResponses(clientHost(), hosts.addresses6[0] ?? '', PORT.web, 24)
      return names.size === REPLICAS
    })
    for (const host of hosts.addresses6.slice(0, NODES)) {
      const { names, clientAddresses, failed } = await tallyResponses(
        clientHost(),
        host,
        PORT.web,
        REQUESTS,
      )
      t.is(failed, 0, host)
      t.is(names.size, REPLICAS, `every replica must respond through ${host}`)
      t.deepEqual(
        clientAddresses,
        [hosts.addresses6[CLIENT]],
        "replicas must see the client's address",
      )
      t.log(`${host}: ${[...names.values()].join(' ')}`)
      const self = netnsHost(`/run/netns/${hosts.names[0]}`, hosts.addresses6[0] ?? '')
      t.is((await tallyResponses(self, host, PORT.web, 18)).failed, 0, `from a host: ${host}`)
    }
  },
)

kernelTest(
  'containers resolve services over IPv6 and reach every replica, including themselves',
  async (t) => {
    const { hosts } = fixture()
    const task = await taskOn('web', 0)
    const source = taskHost(task)
    const [vip = '', ...otherAddresses] = resolve(task, 'web', 'AAAA')
    t.regex(vip, /^fd/)
    t.deepEqual(otherAddresses, [])
    t.is(resolve(task, 'tasks.web', 'AAAA').length, REPLICAS)
    const { names, clientAddresses, failed } = await tallyResponses(source, vip, 80, REQUESTS)
    t.deepEqual([failed, names.size], [0, REPLICAS])
    t.true(names.has(task.ID.slice(0, SHORT_ID_LENGTH)), 'the container must reach itself')
    t.true(
      clientAddresses.includes(source.address),
      "other replicas must see the container's address",
    )
    for (const host of hosts.addresses6.slice(0, NODES)) {
      t.is((await tallyResponses(source, host, PORT.web, 18)).failed, 0, `${host} from a container`)
    }
    t.is(
      (await tallyResponses(source, vip, 2377, 1)).failed,
      1,
      'a port without a listener must not respond',
    )
    hosts.run(CLIENT, 'ip', '-6', 'route', 'replace', vip, 'via', hosts.addresses6[0] ?? '')
    t.is(
      (await tallyResponses(clientHost(), vip, 80, 1)).failed,
      1,
      'the virtual address must be unreachable from outside',
    )
  },
)

kernelTest('no IPv6 connection fails during scaling', async (t) => {
  const { hosts, swarm } = fixture()
  const stopped = new AbortController()
  let [attempts, failed] = [0, 0]
  const loops = hosts.addresses6.slice(0, NODES).map(async (host) => {
    while (!stopped.signal.aborted) {
      attempts += 1
      if ((await querySpeaker(clientHost(), { host, port: PORT.web })) === undefined) failed += 1
    }
  })
  for (const replicas of [2, REPLICAS]) {
    await skeinOk(swarm.node(0), 'service', 'scale', '--detach', `web=${replicas}`)
    await until(
      'the service to be scaled',
      async () => (await tasksOf('web')).length === replicas,
      60_000,
    )
    await sleep(3_000)
  }
  stopped.abort()
  await Promise.all(loops)
  t.log(`${failed} of ${attempts} connections failed`)
  t.is(failed, 0)
  t.true(attempts > 100)
})

kernelTest('an IPv4-only program is reachable over IPv6 through every host', async (t) => {
  const { hosts, swarm } = fixture()
  const create = ['service', 'create', '--detach', '--restart-delay', '0s', '--name', 'old']
  const flags = ['-p', `${PORT.old}:80`, '-p', '8054:53/udp', '--replicas', '3']
  await skeinOk(swarm.node(0), ...create, ...flags, ...speakerCommand('ipv4'))
  for (const host of hosts.addresses6.slice(0, NODES)) {
    await until(`all replicas to respond through ${host}`, async () => {
      const { names, failed } = await tallyResponses(clientHost(), host, PORT.old, 12)
      return names.size === 3 && failed === 0
    })
    using client = await UdpClient.open(clientHost(), { host, port: 8_054 })
    t.truthy(await client.query(), 'UDP must work too')
  }
  await skeinOk(swarm.node(0), 'service', 'rm', 'old')
})

for (const family of ['ipv4', 'ipv6'] as const) {
  kernelTest(
    `UDP flows are balanced and move promptly off stopping replicas (${family})`,
    async (t) => {
      const { hosts, swarm } = fixture()
      const addresses = family === 'ipv4' ? hosts.addresses : hosts.addresses6
      await skeinOk(swarm.node(0), 'service', 'scale', '--detach', `web=${REPLICAS}`)
      await until('six replicas', async () => (await tasksOf('web')).length === REPLICAS, 60_000)
      await sleep(500)
      const flows = await openFlows(addresses.slice(0, NODES), clientHost(0, family), PORT.udp)
      t.teardown(() => flows.forEach((flow) => flow[Symbol.dispose]()))
      const first = await Promise.all(flows.map((flow) => flow.query()))
      const again = await Promise.all(flows.map((flow) => flow.query()))
      t.deepEqual(again, first, 'a flow must stay with its replica')
      t.false(first.includes(undefined))
      const names = new Set(first.map((response) => response?.split(' ')[0]))
      t.true(names.size >= REPLICAS - 2, `${flows.length} flows use only ${names.size} replicas`)
      const seen = new Set(first.map((response) => response?.split(' ')[1]))
      t.deepEqual([...seen], [addresses[CLIENT]])

      const polling = pollFlows(flows, LONG_TIMEOUT_MS)
      await skeinOk(swarm.node(0), 'service', 'scale', '--detach', 'web=3')
      await until('three replicas', async () => (await tasksOf('web')).length === 3, 60_000)
      await sleep(1_000)
      const { sent, lost, mostLostByOneFlow } = await polling.report()
      t.log(`scaled down: ${lost} of ${sent} datagrams unanswered`)
      // IPVS drops a datagram that arrives after its replica's removal and before the conntrack flush.
      const usesIpvs = /Balancer: ipvs/.test(await skeinOk(swarm.node(0), 'info'))
      t.true(mostLostByOneFlow <= (usesIpvs ? 1 : 0), 'flows must move before their replica stops')
      await untilServed(flows, 'web')

      const [victim] = await tasksOf('web')
      const killed = pollFlows(flows, SHORT_TIMEOUT_MS)
      process.kill(victim?.Status.ContainerStatus?.PID ?? fail('no process'), 'SIGKILL')
      await sleep(3_000)
      await untilServed(flows, 'web')
      const after = await killed.report()
      t.log(
        `replica killed: ${after.lost} of ${after.sent} datagrams lost, longest gap ${after.gapMs} ms`,
      )
    },
  )
}

function fail(message: string): never {
  throw new Error(message)
}

/** Waits until every flow is served by a running replica. */
async function untilServed(flows: readonly UdpClient[], service: string): Promise<void> {
  await until('all flows to move to running replicas', async () => {
    const running = new Set(
      (await tasksOf(service)).map((task) => task.ID.slice(0, SHORT_ID_LENGTH)),
    )
    for (const flow of flows) {
      const [name = ''] = (await flow.query())?.split(' ') ?? []
      if (!running.has(name)) throw new Error(`${name} is still responding`)
    }
    return true
  })
}

kernelTest('affinity sends a client to one replica through every host', async (t) => {
  const { hosts, swarm } = fixture()
  const create = ['service', 'create', '--detach', '--restart-delay', '0s', '--name', 'sticky']
  const label = ['--label', 'skein.affinity=client-ip', '--network', 'six']
  const flags = ['-p', `${PORT.sticky}:80`, '--replicas', '4']
  await skeinOk(swarm.node(0), ...create, ...label, ...flags, ...speakerCommand())
  for (let index = 0; index < CLIENTS; index += 1) {
    const [ipv4, ipv6] = [clientHost(10 + index, 'ipv4'), clientHost(10 + index)]
    for (const prefix of [`${ipv4.address}/24`, `${ipv6.address}/64`]) {
      const nodad = prefix.includes(':') ? ['nodad'] : []
      hosts.run(CLIENT, 'ip', 'addr', 'add', prefix, 'dev', 'eth0', ...nodad)
    }
  }
  await until('four replicas', async () => (await tasksOf('sticky')).length === 4, 60_000)
  await sleep(1_000)
  for (const family of ['ipv4', 'ipv6'] as const) {
    const addresses = (family === 'ipv4' ? hosts.addresses : hosts.addresses6).slice(0, NODES)
    const replicas = new Set<string>()
    for (let index = 0; index < CLIENTS; index += 1) {
      const client = clientHost(10 + index, family)
      const chosen = new Set<string>()
      for (const host of addresses) {
        const { names, failed } = await tallyResponses(client, host, PORT.sticky, 4)
        t.is(failed, 0)
        for (const name of names.keys()) chosen.add(name)
      }
      t.is(chosen.size, 1, `${client.address} must stick to one replica`)
      for (const name of chosen) replicas.add(name)
    }
    t.log(`${family}: ${CLIENTS} clients use ${replicas.size} of 4 replicas`)
    t.true(replicas.size >= 2)
  }
  await skeinOk(swarm.node(0), 'service', 'rm', 'sticky')
})

kernelTest(
  "other nodes learn a host's new address without waiting for the periodic announcement",
  async (t) => {
    const { hosts } = fixture()
    const others = [1, 2]
    // The other hosts route replies for this address back through the host that owns it.
    const isKnown = (address: string): boolean =>
      others.every((host) => hosts.run(host, 'nft', 'list', 'ruleset').includes(address))
    for (const cidr of ['172.31.83.77/24', 'fd00:172:31:83::77/64']) {
      const [address = ''] = cidr.split('/')
      t.false(isKnown(address))
      const nodad = cidr.includes(':') ? ['nodad'] : []
      const startedMs = performance.now()
      hosts.run(0, 'ip', 'addr', 'add', cidr, 'dev', 'eth0', ...nodad)
      await until(`all nodes to learn ${address}`, async () => isKnown(address), PROPAGATION_MS)
      t.log(`${address} is in all kernels after ${Math.round(performance.now() - startedMs)} ms`)
      hosts.run(0, 'ip', 'addr', 'del', cidr, 'dev', 'eth0')
      await until(`all nodes to forget ${address}`, async () => !isKnown(address), PROPAGATION_MS)
    }
  },
)

/** Runs the command with the docker CLI if it is installed, and with `skein` otherwise. */
async function createWithDocker(daemon: Daemon, args: readonly string[]): Promise<void> {
  if (firstMissing('docker') !== undefined) {
    await skeinOk(daemon, ...args)
    return
  }
  const { code, stderr } = await docker(daemon, ...args)
  if (code !== 0) throw new Error(`docker ${args.join(' ')}: ${stderr}`)
}

kernelTest("SCTP works through every host's published port over IPv4 and IPv6", async (t) => {
  const { hosts, swarm } = fixture()
  await swarm.loadImage(swarm.node(0))
  const create = ['service', 'create', '--detach', '--restart-delay', '0s', '--name', 'signal']
  const flags = ['--network', 'six', '-p', `${PORT.sctp}:9100/sctp`, '--replicas', '3']
  await createWithDocker(swarm.node(0), [...create, ...flags, IMAGE])
  await until('three replicas', async () => (await tasksOf('signal')).length === 3, 60_000)
  const tasks = await tasksOf('signal')
  for (const task of tasks) {
    const netns = `/run/netns/${namespaceOf(task)}`
    const ipv4 = /inet ([\d.]+)\//.exec(
      runInside(namespaceOf(task), 'ip', '-4', '-o', 'addr', 'show', 'dev', 'eth0'),
    )
    for (const address of [ipv4?.[1] ?? '', taskHost(task).address]) {
      const socket = rawSocket(netns, address, IPPROTO_SCTP)
      t.teardown(() => socket.close())
      void serveSctp(socket, task.ID, 9_100)
    }
  }
  await sleep(500)
  const netns = `/run/netns/${hosts.names[CLIENT]}`
  for (const addresses of [hosts.addresses, hosts.addresses6]) {
    const clientAddress = addresses[CLIENT] ?? ''
    const client = rawSocket(netns, clientAddress, IPPROTO_SCTP)
    t.teardown(() => client.close())
    const seen = new Set<string>()
    for (let index = 0; index < 8 * NODES; index += 1) {
      const host = addresses[index % NODES] ?? ''
      const [first = '', second = ''] = await requestOverSctp(client, 30_000 + index, {
        host,
        port: PORT.sctp,
      })
      t.is(first, second)
      seen.add(first)
    }
    t.deepEqual([...seen].toSorted(), tasks.map((task) => `${task.ID} ${clientAddress}`).toSorted())
  }
  await skeinOk(swarm.node(0), 'service', 'rm', 'signal')
})

kernelTest('UDP and affinity also work with the userspace balancer (long)', async (t) => {
  await using swarm = new TestSwarm(NODES, LOOPBACK_SUBNET)
  await swarm.start()
  await swarm.form(NODES)
  const first = swarm.node(0)
  await loadSpeaker(first)
  const create = ['service', 'create', '--detach', '--restart-delay', '0s', '--replicas', '4']
  const ports = ['-p', `${PORT.web}:80`, '-p', `${PORT.udp}:53/udp`]
  const free = ['--name', 'free', '--stop-grace-period', '5s', ...ports]
  const sticky = ['--name', 'sticky', '-p', `${PORT.sticky}:80`]
  await skeinOk(first, ...create, ...free, ...speakerCommand('ipv4'))
  const label = ['--label', 'skein.affinity=client-ip']
  await skeinOk(first, ...create, ...sticky, ...label, ...speakerCommand('ipv4'))
  await swarm.untilRunning(first, 8, 120_000)
  await sleep(1_000)
  const hosts = swarm.daemons.map((daemon) => daemon.host)

  const replicas = new Set<string>()
  for (const client of LOOPBACK_TOPOLOGY.neighbours) {
    const chosen = new Set<string>()
    for (const host of hosts) {
      const { names, failed } = await tallyResponses(client, host, PORT.sticky, 4)
      t.is(failed, 0)
      for (const name of names.keys()) chosen.add(name)
    }
    t.is(chosen.size, 1, `${client.address} must stick to one replica through every node`)
    for (const name of chosen) replicas.add(name)
  }
  t.log(`${LOOPBACK_TOPOLOGY.neighbours.length} clients use ${replicas.size} of 4 replicas`)
  t.true(replicas.size >= 3)

  const flows = await openFlows(hosts, LOOPBACK_TOPOLOGY.clients, PORT.udp)
  t.teardown(() => flows.forEach((flow) => flow[Symbol.dispose]()))
  const responses = await Promise.all(flows.map((flow) => flow.query()))
  t.is(new Set(responses.map((response) => response?.split(' ')[0])).size, 4)
  const polling = pollFlows(flows, LONG_TIMEOUT_MS)
  await skeinOk(first, 'service', 'scale', '--detach', 'free=2')
  await sleep(6_000)
  const { sent, lost } = await polling.report()
  t.log(`scaled down: ${lost} of ${sent} datagrams unanswered`)
  t.true(lost <= flows.length, 'only datagrams in flight to an outdated node may be lost')
  const signal = [...create, '--name', 'signal', '-p', `${PORT.sctp}:9100/sctp`]
  const error = await t.throwsAsync(skeinOk(first, ...signal, ...speakerCommand('ipv4')))
  t.regex(error.message, /port 9000\/sctp: no node uses a kernel balancer/)
})
