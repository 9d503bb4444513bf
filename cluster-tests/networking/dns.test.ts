/** Tests the containers' DNS while the daemon is down, after an upgrade, and with port 53 published. */
import { readFileSync } from 'node:fs'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { at, defined } from '../../src/base/assert.ts'
import { firstMissing, testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { NameWatch, queryFrom, startNameServer } from '../harness/dns-probe.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE } from '../harness/swarm.ts'
import { nodeIdOf } from '../harness/web.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial
const FAST_STOP = '--no-healthcheck --stop-signal KILL'
const LINK_LOCAL_SERVER = 'fe80::53%eth0'

function command(node: Daemon, line: string): Promise<string> {
  return skeinOk(node, ...line.split(' '))
}

/** Starts a service on the network `wide` and returns its task's PID. */
async function startService(swarm: HostSwarm, flags: string): Promise<string> {
  const node = swarm.node(0)
  await command(node, `service create -d ${FAST_STOP} --name web --network wide ${flags} ${IMAGE}`)
  return String(at(await swarm.untilRunning(node, 1), 0).Status.ContainerStatus?.PID)
}

/** Starts a container on the node-local network `lan` and returns its PID. */
async function startContainer(node: Daemon, name: string): Promise<string> {
  const body = { Image: IMAGE, StopSignal: 'KILL', HostConfig: { NetworkMode: 'lan' } }
  await api(node.socket, 'POST', `/containers/create?name=${name}`, body)
  await api(node.socket, 'POST', `/containers/${name}/start`)
  return (await command(node, `inspect --format {{.State.Pid}} ${name}`)).trim()
}

async function createNetworks(node: Daemon): Promise<void> {
  await command(node, 'network create --attachable --subnet 172.30.9.0/24 wide')
  const IPAM = { Config: [{ Subnet: '172.30.8.0/24' }] }
  await api(node.socket, 'POST', '/networks/create', { Name: 'lan', Driver: 'bridge', IPAM })
}

async function untilPort53Answers(hosts: TestHosts): Promise<void> {
  const url = `http://${hosts.addresses[0]}:53/`
  await until('port 53 to answer', () =>
    Promise.resolve(
      hosts.run(1, 'timeout', '5', 'busybox', 'wget', '-qO-', url).includes('replica'),
    ),
  )
}

kernelTest('127.0.0.11 answers over UDP and TCP, also while the daemon is down', async (t) => {
  using hosts = new TestHosts('sktdn', '172.31.153', 2)
  hosts.run(0, 'ip', 'address', 'add', 'fe80::53/64', 'dev', 'eth0', 'nodad')
  const host = TestHosts.inside(at(hosts.names, 0))
  await using _upstream = await startNameServer(host, LINK_LOCAL_SERVER, ['printer'])
  await using swarm = await HostSwarm.formed(hosts, 1)
  const node = swarm.node(0)
  await createNetworks(node)
  const task = await startService(swarm, `--dns ${LINK_LOCAL_SERVER} -p 53:80`)
  await untilPort53Answers(hosts)
  const container = await startContainer(node, 'box')
  await api(node.socket, 'POST', '/networks/wide/connect', { Container: 'box' })
  const queryAll = (): Promise<unknown> =>
    Promise.all([
      queryFrom(task, ['web', 'web A tcp', 'printer']),
      queryFrom(container, ['box', 'box A tcp', 'web']),
    ])
  const [web, box] = [['172.30.9.2'], ['172.30.8.2']]
  const expected = [
    { web, 'web A tcp': web, printer: ['192.0.2.1'] },
    { box, 'box A tcp': box, web },
  ]
  t.deepEqual(await queryAll(), expected)
  await node.kill('SIGKILL')
  t.deepEqual(await queryAll(), expected, 'the keeper answers')
  await node.start()
  await api(node.socket, 'POST', '/containers/box/rename?name=crate')
  await node.kill('SIGTERM')
  t.deepEqual(await queryFrom(container, ['crate', 'web']), { crate: box, web })
})

kernelTest("a container can join a task's network, and gets its names", async (t) => {
  using hosts = new TestHosts('sktdn', '172.31.153', 2)
  await using swarm = await HostSwarm.formed(hosts, 2)
  const node = swarm.node(0)
  await createNetworks(node)
  const names = '--hostname mail --sysctl kernel.domainname=example.org'
  await startService(swarm, `${names} --constraint node.id==${await nodeIdOf(node)}`)
  const run = `run -d ${FAST_STOP} --name side --network container:web.1 --entrypoint sleep ${IMAGE} 600`
  await command(node, run)
  const inSide = (script: string) => skeinOk(node, 'exec', 'side', 'sh', '-c', script)
  t.regex(
    await inSide(
      'hostname; hostname -f; hostname -d; wget -qO- http://127.0.0.1/; busybox nslookup web',
    ),
    /^mail\nmail.example.org\nexample.org\nreplica mail.*172.30.9.2/s,
  )
  await t.throwsAsync(command(swarm.node(1), run), { message: /web.1: it is on node / })
  await command(node, 'service rm web')
  await until(
    "the task's address to be freed",
    async () => !(await inSide('cat /proc/net/dev')).includes('eth0'),
  )
})

kernelTest('clients that keep their socket recover from a firewall reload (long)', async (t) => {
  using hosts = new TestHosts('sktdn', '172.31.153', 1)
  await using swarm = await HostSwarm.formed(hosts, 1)
  const node = swarm.node(0)
  await createNetworks(node)
  const task = await startService(swarm, '--replicas 1')
  const container = await startContainer(node, 'box')
  const firewall = 'add chain ip wall input { type filter hook input priority 0; }'
  const tracking = 'add rule ip wall input ct state established accept'
  // The daemon would otherwise restore the tables before the first query.
  node.signal('SIGSTOP')
  hosts.run(0, 'nft', `flush ruleset; add table ip wall; ${firewall}; ${tracking}`)
  using taskWatch = new NameWatch(task, { server: '127.0.0.11', name: 'web' })
  using containerWatch = new NameWatch(container, { server: '127.0.0.11', name: 'box' })
  const watches = [taskWatch, containerWatch]
  await until('queries to fail', () =>
    Promise.resolve(watches.every(({ results }) => results.includes('x'))),
  )
  node.signal('SIGCONT')
  await t.notThrowsAsync(Promise.all(watches.map((watch) => watch.untilAnswered())))
})

const release = earlierRelease('0.2.0')
const upgradeTest = testUnless('need' in release ? release : firstMissing('namespaces', 'nftables'))

upgradeTest.serial(
  'containers from 0.2.0 keep their DNS when port 53 is published (long)',
  async (t) => {
    using hosts = new TestHosts('sktdn', '172.31.153', 2)
    const program = defined('command' in release ? release : undefined, 'release 0.2.0')
    await using swarm = new HostSwarm(hosts, 1, [{ program }])
    const node = swarm.node(0)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    await createNetworks(node)
    const task = await startService(swarm, '--replicas 1')
    const container = await startContainer(node, 'box')
    const server =
      /nameserver (\S+)/.exec(readFileSync(`/proc/${task}/root/etc/resolv.conf`, 'utf8'))?.[1] ?? ''
    using taskWatch = new NameWatch(task, { server, name: 'web' })
    using containerWatch = new NameWatch(container, { server: '172.30.8.1', name: 'box' })
    const untilAnswered = (): Promise<unknown> =>
      Promise.all([taskWatch.untilAnswered(), containerWatch.untilAnswered()])
    await untilAnswered()

    await node.upgrade()
    await command(node, `service create -d ${FAST_STOP} --name dns -p 53:80 -p 53:53/udp ${IMAGE}`)
    await untilPort53Answers(hosts)
    await untilAnswered()
    await until('the keeper to be replaced', () =>
      Promise.resolve(swarm.logs().includes('replaced an outdated keeper')),
    )
    t.notRegex(await command(node, 'info'), /in use/)
    const beforeKill = taskWatch.results
    t.notRegex(beforeKill, /x.*x/, 'at most the query in flight at the redirection is lost')
    await node.kill('SIGKILL')
    await untilAnswered()
    t.deepEqual(await queryFrom(task, ['web']), { web: ['172.30.9.2'] })
    t.deepEqual(await queryFrom(container, ['box A tcp']), { 'box A tcp': ['172.30.8.2'] })
    const sinceKill = taskWatch.results.slice(beforeKill.length)
    t.notRegex(sinceKill, /x.*x/, 'at most the query in flight at the kill is lost')
  },
)

kernelTest(
  'replicas on different nodes find each other before they are healthy (long)',
  async (t) => {
    using hosts = new TestHosts('sktdn', '172.31.153', 2)
    await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
    const node = swarm.node(0)
    await command(node, 'network create wide')
    const hasPeers = '[ $(nslookup -type=a peers.db | grep -c "^Address: ") = 2 ]'
    const check = `${hasPeers} && wget -qO- db1 && wget -qO- db2`
    const flags =
      '--replicas 2 --replicas-max-per-node 1 --hostname db{{.Task.Slot}} --stop-signal KILL'
    const health = '--health-interval 1s --health-start-interval 1s --health-start-period 300s'
    const create = `service create -d --name db --network wide ${flags} ${health}`.split(' ')
    await skeinOk(node, ...create, '--health-cmd', check, IMAGE)
    const tasks = await swarm.untilRunning(node, 2)
    t.is(new Set(tasks.map(({ NodeID }) => NodeID)).size, 2)
  },
)
