/**
 * Tests standalone containers on attachable swarm networks with the docker CLI. A manager and a
 * worker run on two hosts and a client on a third. The steps build on each other.
 */
import { at } from '../../src/base/assert.ts'
import { kernelNames, namespaceName } from '../../src/host/kernel-names.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import type { ExecutionContext } from 'ava'
import { run, until, type Daemon } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { nodeIdOf } from '../harness/web.ts'
import { WireSearch } from '../harness/wire-search.ts'

interface Fixture {
  readonly t: ExecutionContext
  readonly hosts: TestHosts
  readonly swarm: HostSwarm
  readonly manager: Daemon
  readonly worker: Daemon
}

/**
 * Runs a docker command and returns its output.
 * @throws if the command fails
 */
async function dockerOk(node: Daemon, line: string): Promise<string> {
  const { code, stdout, stderr } = await docker(node, ...line.split(' '))
  if (code !== 0) throw new Error(`docker ${line}: ${stdout}${stderr}`)
  return stdout.trim()
}

function start(node: Daemon, name: string, flags: string): Promise<string> {
  return dockerOk(node, `run -d --name ${name} --hostname ${name} ${flags} ${IMAGE}`)
}

function addressOf(node: Daemon, name: string, network: string): Promise<string> {
  return dockerOk(node, `inspect -f {{.NetworkSettings.Networks.${network}.IPAddress}} ${name}`)
}

function fetchFrom(node: Daemon, from: string, host: string): Promise<string> {
  return dockerOk(node, `exec ${from} timeout 5 wget -qO- http://${host}/`)
}

/** Waits until the container with the host name `expected` responds at `host`. */
async function untilReachable(
  node: Daemon,
  from: string,
  host: string,
  expected = host,
): Promise<void> {
  await until(`${from} to reach ${expected} at ${host}`, async () =>
    (await fetchFrom(node, from, host)).includes(`replica ${expected} `),
  )
}

/** Waits until a name no longer resolves or an address rejects connections. */
async function untilUnreachable(node: Daemon, from: string, host: string): Promise<void> {
  await until(`${from} to be unable to reach ${host}`, async () =>
    /bad address|refused|unreachable/.test(await fetchFrom(node, from, host).catch(String)),
  )
}

async function untilPublished({ hosts }: Fixture): Promise<void> {
  const curl = ['curl', '-sm', '3', `http://${hosts.addresses[1]}:8080/`]
  await until('the published port', () =>
    Promise.resolve(hosts.run(2, ...curl).includes('replica box ')),
  )
}

async function checkConnectivity(fixture: Fixture): Promise<void> {
  const { t, swarm, manager, worker } = fixture
  await dockerOk(manager, 'network create -d overlay closed')
  await dockerOk(
    manager,
    'network create -d overlay --attachable --internal --subnet 192.168.77.0/24 back',
  )
  await dockerOk(manager, 'network create -d overlay --attachable --opt encrypted vault')
  await dockerOk(manager, 'network create -d overlay --attachable front')
  const flags = '--network front --network back --constraint node.role==manager'
  await dockerOk(manager, `service create -d --name web --hostname task ${flags} ${IMAGE}`)
  await swarm.untilRunning(manager, 1)
  const task = await dockerOk(manager, 'ps -q')
  await until('the worker to see the networks', () => dockerOk(worker, 'network inspect front'))
  await t.throwsAsync(start(worker, 'no', '--network closed'), {
    message: /network closed not manually attachable/,
  })
  await t.throwsAsync(start(worker, 'no', '--network front --ip 10.0.0.9'), {
    message: /--ip is not supported/,
  })
  await t.throwsAsync(start(worker, 'no', '--pull never --network typo'), {
    message: /network typo not found: see/,
  })
  await start(worker, 'box', '--network front --network-alias store -p 8080:80 --restart always')
  for (const name of ['web', 'tasks.web']) await untilReachable(worker, 'box', name, 'task')
  for (const name of ['box', 'store.front']) await untilReachable(manager, task, name, 'box')
  await untilPublished(fixture)
  const address = await addressOf(worker, 'box', 'front')
  t.true((await dockerOk(worker, 'network inspect front')).includes(`"IPv4Address": "${address}/`))
  await t.throwsAsync(dockerOk(manager, 'network rm front'), { message: /container box on node / })
}

async function checkIsolation({ hosts, manager, worker }: Fixture): Promise<void> {
  await start(manager, 'inner', '--network back')
  await untilReachable(manager, 'inner', 'web', 'task')
  const others = ['box', await addressOf(worker, 'box', 'front'), `${hosts.addresses[1]}:8080`]
  for (const host of others) await untilUnreachable(manager, 'inner', host)
  await dockerOk(manager, 'network connect front inner')
  for (const host of others) await untilReachable(manager, 'inner', host, 'box')
  await dockerOk(manager, 'network disconnect front inner')
  for (const host of others) await untilUnreachable(manager, 'inner', host)
  await dockerOk(manager, 'rm -f inner')
}

/** Combines a node-local project network with an external one, as Compose does. */
async function checkMixedNetworks({ worker }: Fixture): Promise<void> {
  await dockerOk(worker, 'network create own')
  await start(worker, 'app', '--network own')
  await dockerOk(worker, 'network connect back app')
  await untilReachable(worker, 'app', 'web', 'task')
  await dockerOk(worker, 'network connect own box')
  await untilReachable(worker, 'box', 'app')
  await untilReachable(worker, 'box', 'web', 'task')
  await dockerOk(worker, 'network disconnect own box')
}

async function checkEncryption({ t, hosts, manager, worker }: Fixture): Promise<void> {
  using wire = new WireSearch(`${hosts.names[0]}-0`, ['replica task', 'replica safe'])
  await start(manager, 'safe', '--network vault')
  await dockerOk(worker, 'network connect vault app')
  await untilReachable(worker, 'app', 'safe')
  await dockerOk(manager, 'rename safe renamed')
  await untilReachable(worker, 'app', 'renamed', 'safe')
  await untilReachable(worker, 'box', 'web', 'task')
  t.true(wire.count('replica task') > 0, 'traffic on an unencrypted network must be readable')
  t.is(wire.count('replica safe'), 0)
  await dockerOk(manager, 'rm -f renamed')
  await untilUnreachable(worker, 'app', 'renamed')
}

async function checkRestarts(fixture: Fixture): Promise<void> {
  const { t, hosts, swarm, manager, worker } = fixture
  const address = await addressOf(worker, 'box', 'front')
  const resolver = await dockerOk(
    worker,
    'inspect -f {{.NetworkSettings.Networks.front.Gateway}} box',
  )
  const namespaces = (await dockerOk(worker, 'inspect -f {{.Id}} box app'))
    .split('\n')
    .map(namespaceName)
  const { bridge, vxlan } = kernelNames(await nodeIdOf(worker))
  await worker.kill('SIGTERM')
  const lookup = ['busybox', 'nslookup', '-type=A', 'store.', resolver]
  t.true(
    runInside(at(namespaces, 0), ...lookup).includes(address),
    'the keeper must answer DNS queries',
  )
  await worker.start()
  await untilReachable(worker, 'app', 'web', 'task')
  await untilPublished(fixture)

  await manager.kill('SIGTERM')
  await swarm.cutPower(worker)
  for (const name of namespaces) t.like(await run('ip', ['netns', 'delete', name]), { code: 0 })
  for (const name of [bridge, vxlan]) hosts.run(1, 'ip', 'link', 'delete', name)
  await worker.start()
  await untilReachable(worker, 'box', 'store', 'box')
  t.is(
    await addressOf(worker, 'box', 'front'),
    address,
    'the address must be kept without a leader',
  )
  await untilPublished(fixture)
  await manager.start()
  await untilReachable(worker, 'box', 'web', 'task')
  await until(
    'the exited container to release its network',
    () => dockerOk(manager, 'network rm vault'),
    60_000,
  )
}

async function checkLeave({ t, hosts, manager, worker }: Fixture): Promise<void> {
  const front = await dockerOk(worker, 'network inspect -f {{.Id}} front')
  const nodeId = await nodeIdOf(worker)
  await dockerOk(worker, 'network connect own box')
  await dockerOk(worker, 'swarm leave')
  t.notRegex(hosts.run(1, 'ip', 'link'), /: skv/)
  await untilReachable(worker, 'box', `${hosts.addresses[1]}:8080`, 'box')
  await dockerOk(worker, `network disconnect ${front} box`)
  await dockerOk(worker, 'restart -t 0 box')
  await dockerOk(manager, `node rm --force ${nodeId}`)
  await untilUnreachable(manager, await dockerOk(manager, 'ps -q'), 'box')
}

testRequiring('docker', 'root', 'namespaces', 'nftables').serial(
  'standalone containers on any node reach services and each other on attachable networks',
  async (t) => {
    using hosts = new TestHosts('skt-j', '172.31.117', 3)
    await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
    await swarm.tolerateSlowStarts()
    await swarm.loadImage(swarm.node(1))
    const fixture = { t, hosts, swarm, manager: swarm.node(0), worker: swarm.node(1) }
    try {
      for (const step of [
        checkConnectivity,
        checkIsolation,
        checkMixedNetworks,
        checkEncryption,
        checkRestarts,
        checkLeave,
      ])
        await step(fixture)
    } catch (error) {
      t.log(swarm.logs())
      throw error
    }
  },
)
