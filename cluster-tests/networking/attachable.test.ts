/**
 * Containers of `docker run` on the swarm's attachable networks, by the docker CLI: a manager and a
 * worker on two hosts, and a client on a third. The cases build on each other.
 */
import { at } from '../../src/base/assert.ts'
import { kernelNames, namespaceName } from '../../src/host/kernel-names.ts'
import { needing } from '../../src/base/testing/needs.ts'
import type { ExecutionContext } from 'ava'
import { run, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { nodeIdOf } from '../harness/web.ts'
import { WireSearch } from '../harness/wire-search.ts'

interface Scene {
  readonly t: ExecutionContext
  readonly hosts: TestHosts
  readonly swarm: HostSwarm
  readonly manager: Daemon
  readonly worker: Daemon
}

/** What a docker command prints. @throws with its complaint */
async function ok(node: Daemon, line: string): Promise<string> {
  const { code, stdout, stderr } = await docker(node, ...line.split(' '))
  if (code !== 0) throw new Error(`docker ${line}: ${stdout}${stderr}`)
  return stdout.trim()
}

function start(node: Daemon, name: string, flags: string): Promise<string> {
  return ok(node, `run -d --name ${name} --hostname ${name} ${flags} ${IMAGE}`)
}

function addressOf(node: Daemon, name: string, network: string): Promise<string> {
  return ok(node, `inspect -f {{.NetworkSettings.Networks.${network}.IPAddress}} ${name}`)
}

function ask(node: Daemon, from: string, host: string): Promise<string> {
  return ok(node, `exec ${from} timeout 5 wget -qO- http://${host}/`)
}

/** Waits until the container with the host name `who` answers at `host`. */
async function reaches(node: Daemon, from: string, host: string, who = host): Promise<void> {
  await until(`${from} to reach ${who} at ${host}`, async () =>
    (await ask(node, from, host)).includes(`replica ${who} `),
  )
}

/** Waits until a name is unknown, or an address refuses. */
async function misses(node: Daemon, from: string, host: string): Promise<void> {
  await until(`${from} to miss ${host}`, async () =>
    /bad address|refused|unreachable/.test(await ask(node, from, host).catch(String)),
  )
}

async function publishes({ hosts }: Scene): Promise<void> {
  const curl = ['curl', '-sm', '3', `http://${hosts.addresses[1]}:8080/`]
  await until('the published port', () =>
    Promise.resolve(hosts.run(2, ...curl).includes('replica box ')),
  )
}

async function meet(scene: Scene): Promise<void> {
  const { t, swarm, manager, worker } = scene
  await ok(manager, 'network create -d overlay closed')
  await ok(
    manager,
    'network create -d overlay --attachable --internal --subnet 192.168.77.0/24 back',
  )
  await ok(manager, 'network create -d overlay --attachable --opt encrypted vault')
  await ok(manager, 'network create -d overlay --attachable front')
  const where = '--network front --network back --constraint node.role==manager'
  await ok(manager, `service create -d --name web --hostname task ${where} ${IMAGE}`)
  await swarm.untilRunning(manager, 1)
  const task = await ok(manager, 'ps -q')
  await until('the worker to know the networks', () => ok(worker, 'network inspect front'))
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
  for (const name of ['web', 'tasks.web']) await reaches(worker, 'box', name, 'task')
  for (const name of ['box', 'store.front']) await reaches(manager, task, name, 'box')
  await publishes(scene)
  const address = await addressOf(worker, 'box', 'front')
  t.true((await ok(worker, 'network inspect front')).includes(`"IPv4Address": "${address}/`))
  await t.throwsAsync(ok(manager, 'network rm front'), { message: /container box on node / })
}

async function isolate({ hosts, manager, worker }: Scene): Promise<void> {
  await start(manager, 'inner', '--network back')
  await reaches(manager, 'inner', 'web', 'task')
  const others = ['box', await addressOf(worker, 'box', 'front'), `${hosts.addresses[1]}:8080`]
  for (const host of others) await misses(manager, 'inner', host)
  await ok(manager, 'network connect front inner')
  for (const host of others) await reaches(manager, 'inner', host, 'box')
  await ok(manager, 'network disconnect front inner')
  for (const host of others) await misses(manager, 'inner', host)
  await ok(manager, 'rm -f inner')
}

/** As compose does it: a network of the project's own, and an external one. */
async function mix({ worker }: Scene): Promise<void> {
  await ok(worker, 'network create own')
  await start(worker, 'app', '--network own')
  await ok(worker, 'network connect back app')
  await reaches(worker, 'app', 'web', 'task')
  await ok(worker, 'network connect own box')
  await reaches(worker, 'box', 'app')
  await reaches(worker, 'box', 'web', 'task')
  await ok(worker, 'network disconnect own box')
}

async function encrypt({ t, hosts, manager, worker }: Scene): Promise<void> {
  using wire = new WireSearch(`${hosts.names[0]}-0`, ['replica task', 'replica safe'])
  await start(manager, 'safe', '--network vault')
  await ok(worker, 'network connect vault app')
  await reaches(worker, 'app', 'safe')
  await ok(manager, 'rename safe renamed')
  await reaches(worker, 'app', 'renamed', 'safe')
  await reaches(worker, 'box', 'web', 'task')
  t.true(wire.count('replica task') > 0, 'a plain network can be read')
  t.is(wire.count('replica safe'), 0)
  await ok(manager, 'rm -f renamed')
  await misses(worker, 'app', 'renamed')
}

async function outlast(scene: Scene): Promise<void> {
  const { t, hosts, swarm, manager, worker } = scene
  const address = await addressOf(worker, 'box', 'front')
  const resolver = await ok(worker, 'inspect -f {{.NetworkSettings.Networks.front.Gateway}} box')
  const namespaces = (await ok(worker, 'inspect -f {{.Id}} box app')).split('\n').map(namespaceName)
  const { bridge, vxlan } = kernelNames(await nodeIdOf(worker))
  await worker.kill('SIGTERM')
  const lookup = ['busybox', 'nslookup', '-type=A', 'store.', resolver]
  t.true(runInside(at(namespaces, 0), ...lookup).includes(address), 'the keeper answers')
  await worker.start()
  await reaches(worker, 'app', 'web', 'task')
  await publishes(scene)

  await manager.kill('SIGTERM')
  await swarm.cutPower(worker)
  for (const name of namespaces) t.like(await run('ip', ['netns', 'delete', name]), { code: 0 })
  for (const name of [bridge, vxlan]) hosts.run(1, 'ip', 'link', 'delete', name)
  await worker.start()
  await reaches(worker, 'box', 'store', 'box')
  t.is(await addressOf(worker, 'box', 'front'), address, 'without a leader')
  await publishes(scene)
  await manager.start()
  await reaches(worker, 'box', 'web', 'task')
  await until(
    'the container that ended to free its network',
    () => ok(manager, 'network rm vault'),
    60_000,
  )
}

async function leave({ t, hosts, manager, worker }: Scene): Promise<void> {
  const front = await ok(worker, 'network inspect -f {{.Id}} front')
  const nodeId = await nodeIdOf(worker)
  await ok(worker, 'network connect own box')
  await ok(worker, 'swarm leave')
  t.notRegex(hosts.run(1, 'ip', 'link'), /: skv/)
  await reaches(worker, 'box', `${hosts.addresses[1]}:8080`, 'box')
  await ok(worker, `network disconnect ${front} box`)
  await ok(worker, 'restart -t 0 box')
  await ok(manager, `node rm --force ${nodeId}`)
  await misses(manager, await ok(manager, 'ps -q'), 'box')
}

needing('docker', 'root', 'namespaces', 'nftables').serial(
  'containers of any node meet services and each other on attachable networks',
  async (t) => {
    using hosts = new TestHosts('skt-j', '172.31.117', 3)
    await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
    await swarm.tolerateSlowStarts()
    await swarm.loadImage(swarm.node(1))
    const scene = { t, hosts, swarm, manager: swarm.node(0), worker: swarm.node(1) }
    try {
      for (const step of [meet, isolate, mix, encrypt, outlast, leave]) await step(scene)
    } catch (error) {
      t.log(swarm.logs())
      throw error
    }
  },
)
