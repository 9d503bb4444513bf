/**
 * Tests the network drivers other than overlay with real daemons, containers and traffic on two
 * simulated hosts: macvlan and ipvlan on a shared parent device, per-node bridges, `host`, `none`,
 * and a missing parent device.
 */
import { spawn } from 'node:child_process'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { defined } from '../../src/base/assert.ts'
import { api, run, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { IMAGE, type TaskJson } from '../harness/swarm.ts'
import { resolve } from '../harness/task-dns.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial

const PREFIX = 'skt-n'
const CREATE = ['service', 'create', '--detach', '--mode', 'global', '--restart-condition', 'none']

/** Waits for `count` running tasks of a service and returns them sorted by node. */
async function untilTasks(daemon: Daemon, service: string, count = 2): Promise<TaskJson[]> {
  const filters = encodeURIComponent(JSON.stringify({ service: [service] }))
  return until(`${count} tasks of ${service}`, async () => {
    const tasks = (await api(daemon.socket, 'GET', `/tasks?filters=${filters}`)) as TaskJson[]
    const running = tasks.filter((task) => task.Status.State === 'running')
    return running.length === count && running.toSorted((a, b) => (a.NodeID < b.NodeID ? -1 : 1))
  })
}

function runInTask(task: TaskJson | undefined, ...command: readonly string[]): string {
  return runInside(`skein-${task?.ID}`, ...command)
}

/** Returns the IPv4 address of a task's device. */
function addressOn(task: TaskJson | undefined, device: string): string {
  const text = runInTask(task, 'ip', '-4', '-o', 'addr', 'show', 'dev', device)
  return /inet (\S+)\//.exec(text)?.[1] ?? ''
}

/** Whether a web server at this address responds to the task. */
function responds(task: TaskJson | undefined, address: string): boolean {
  try {
    runInTask(task, 'curl', '-s', '-m', '3', '-o', '/dev/null', `http://${address}/`)
    return true
  } catch {
    return false
  }
}

function resolveSorted(task: TaskJson | undefined, name: string): string[] {
  return resolve(defined(task, 'the task'), name).toSorted()
}

/** Forms a swarm with one manager and a worker on each remaining host. */
function startSwarm(hosts: TestHosts): Promise<HostSwarm> {
  return HostSwarm.formed(hosts, hosts.names.length, { managers: 1 })
}

kernelTest('tasks on two hosts communicate over a shared parent device', async (t) => {
  using hosts = new TestHosts(PREFIX, '172.31.84', 2)
  await using swarm = await startSwarm(hosts)
  const first = swarm.node(0)
  const kinds = [
    ['lan', 'macvlan', '192.168.71.0/24', 'macvlan_mode=bridge'],
    ['l2', 'ipvlan', '192.168.72.0/24', 'ipvlan_mode=l2'],
  ] as const
  for (const [name, driver, subnet, mode] of kinds) {
    const range = ['--subnet', subnet, '--gateway', subnet.replace('0/24', '1')]
    const options = ['-o', 'parent=eth0', '-o', mode, '-o', 'com.docker.network.driver.mtu=1300']
    const created = await skein(
      first,
      'network',
      'create',
      '-d',
      driver,
      ...range,
      ...options,
      name,
    )
    t.is(created.code, 0, created.stderr)
    await skeinOk(first, ...CREATE, '--name', `on-${name}`, '--network', name, IMAGE)
    const filters = encodeURIComponent(JSON.stringify({ service: [`on-${name}`] }))
    const states = await until('the tasks to start or fail', async () => {
      const tasks = (await api(first.socket, 'GET', `/tasks?filters=${filters}`)) as TaskJson[]
      const settled = tasks.filter(({ Status: { State: state } }) =>
        ['running', 'rejected', 'failed'].includes(state),
      )
      return settled.length >= 2 && settled
    })
    const failure = states.find(({ Status: { State: state } }) => state !== 'running')
    const error = String(failure?.Status.Err)
    if (failure !== undefined && /UNIMPLEMENTED|EOPNOTSUPP|no .*vlan/.test(error)) {
      // This kernel lacks the driver, so all we can check is that the error is reported.
      t.log(`${driver}: not supported by this kernel: ${error}`)
      await skeinOk(first, 'service', 'rm', `on-${name}`)
      continue
    }
    const [one, secondTask] = await untilTasks(first, `on-${name}`)
    const [localAddress, remoteAddress] = [addressOn(one, 'eth1'), addressOn(secondTask, 'eth1')]
    t.true(
      localAddress.startsWith(subnet.slice(0, 11)) && remoteAddress !== localAddress,
      `${localAddress} ${remoteAddress}`,
    )
    t.true(responds(one, remoteAddress), `${driver}: ${localAddress} → ${remoteAddress}`)
    t.true(responds(secondTask, localAddress), `${driver}: ${remoteAddress} → ${localAddress}`)
    t.deepEqual(resolveSorted(one, `tasks.on-${name}`), [localAddress, remoteAddress].toSorted())
    t.regex(runInTask(one, 'ip', 'link', 'show', 'eth1'), /mtu 1300/)
    t.notRegex(runInTask(one, 'ip', 'link', 'show', 'eth0'), /mtu 1300/)
    const [, mac] = /link\/ether (\S+)/.exec(runInTask(one, 'ip', 'link', 'show', 'eth1')) ?? []
    t.like(await api(first.socket, 'GET', `/containers/${one?.ID}/json`), {
      NetworkSettings: { Networks: { [name]: { MacAddress: driver === 'macvlan' ? mac : '' } } },
    })
    await skeinOk(first, 'service', 'rm', `on-${name}`)
  }
})

kernelTest(
  'bridge, host and none networks work, and a task can join several networks',
  async (t) => {
    using hosts = new TestHosts(PREFIX, '172.31.84', 2)
    await using swarm = await startSwarm(hosts)
    const first = swarm.node(0)
    for (const [name, driver] of [
      ['near', 'bridge'],
      ['wide', 'overlay'],
    ] as const) {
      await skeinOk(first, 'network', 'create', '-d', driver, name)
    }
    const near = ['--network', 'near']
    await skeinOk(first, ...CREATE, '--name', 'a', ...near, IMAGE)
    await skeinOk(first, ...CREATE, '--name', 'b', ...near, '--network', 'wide', IMAGE)
    await skeinOk(first, ...CREATE, '--name', 'alone', '--network', 'none', IMAGE)
    await skeinOk(first, ...CREATE, '--name', 'bare', '--network', 'host', IMAGE)
    const [a, b] = [await untilTasks(first, 'a'), await untilTasks(first, 'b')]
    const [localB, remoteB] = [addressOn(b[0], 'eth0'), addressOn(b[1], 'eth0')]
    t.deepEqual(resolveSorted(a[0], 'b'), [localB], 'a bridge network must be local to its node')
    t.true(responds(a[0], localB))
    t.false(responds(a[0], remoteB))
    t.deepEqual(resolveSorted(b[0], 'tasks.b.wide'), [localB, remoteB].toSorted())
    t.true(responds(b[0], remoteB), 'the overlay network must span both nodes')
    t.is(resolveSorted(b[0], 'b.wide').length, 1)
    t.deepEqual(resolveSorted(a[0], 'b.wide'), [], 'a name on another network must not resolve')

    const [alone] = await untilTasks(first, 'alone')
    const pid = String(alone?.Status.ContainerStatus?.PID)
    const devices = (await run('nsenter', ['-t', pid, '-n', 'ip', '-br', 'link'])).stdout
    t.regex(devices, /^lo +\S+.*\n$/, 'the task must have only a loopback device')
    await untilTasks(first, 'bare')
    const url = `http://${hosts.addresses[1]}/`
    t.notThrows(
      () => hosts.run(0, 'curl', '-s', '-m', '3', '-o', '/dev/null', url),
      "the task must listen on the node's own address",
    )

    const busy = await skein(first, 'network', 'rm', 'near')
    t.regex(busy.stderr, /near is in use by service a \(\S+\), service b \(\S+\)/)
  },
)

kernelTest(
  'published ports work on all nodes when one has no data plane, and a warning is shown',
  async (t) => {
    using hosts = new TestHosts(PREFIX, '172.31.84', 2)
    await using swarm = new HostSwarm(hosts, 2, [{}, { env: { SKEIN_BALANCER: 'userspace' } }])
    await swarm.start()
    await swarm.form(1)
    const first = swarm.node(0)
    await swarm.loadImage(first)
    await skeinOk(first, 'network', 'create', 'front')
    const flags = ['--constraint', 'node.hostname==n2', '--publish', '7171:80']
    const created = await skein(
      first,
      ...CREATE,
      '--name',
      'web',
      ...flags,
      '--network',
      'front',
      IMAGE,
    )
    t.regex(created.stderr, /networks: tasks on n2 .* cannot join front/)
    await untilTasks(first, 'web', 1)
    for (const address of hosts.addresses) {
      const url = `http://${address}:7171/`
      const fetchPage = (): string => hosts.run(0, 'curl', '-s', '-m', '3', url)
      t.regex(await until(url, async () => Promise.resolve(fetchPage())), /^replica /)
    }
  },
)

kernelTest('the daemon warns about host conditions that break networking (long)', async (t) => {
  using hosts = new TestHosts(PREFIX, '172.31.84', 1)
  await using swarm = await startSwarm(hosts)
  const first = swarm.node(0)
  const untilWarning = (text: RegExp | undefined): Promise<boolean> =>
    until(`a warning matching ${String(text)}`, async () => {
      const { Warnings: warnings } = (await api(first.socket, 'GET', '/info')) as {
        readonly Warnings: readonly string[] | null
      }
      return text === undefined ? warnings === null : warnings?.some((one) => text.test(one))
    })
  const portHolder = spawn('nsenter', [
    ...[`--net=/run/netns/${hosts.names[0]}`, 'busybox', 'httpd', '-f', '-p', '7070'],
  ])
  try {
    await skeinOk(first, ...CREATE, '--name', 'web', '--publish', '7070:80', IMAGE)
    await untilTasks(first, 'web', 1)
    t.true(await untilWarning(/^WARNING: network: port 7070.tcp on 0.0.0.0: already in use/))
  } finally {
    portHolder.kill()
  }
  await skeinOk(first, 'service', 'rm', 'web')
  t.true(await untilWarning(undefined), 'the warning must clear once its cause is gone')
  hosts.run(0, 'nft', 'add table ip filter')
  const chain = '{ type filter hook forward priority 0; policy drop; }'
  hosts.run(0, 'nft', `add chain ip filter FORWARD ${chain}`)
  await first.kill('SIGTERM')
  await first.start()
  t.true(await untilWarning(/chain FORWARD of the host's table ip filter blocks/))
})

kernelTest('a task gets its interface back when the parent is created again (long)', async (t) => {
  using hosts = new TestHosts(PREFIX, '172.31.84', 1)
  await using swarm = await startSwarm(hosts)
  const first = swarm.node(0)
  const addParent = (): string => hosts.run(0, 'ip', 'link', 'add', 'lan0', 'up', 'type', 'bridge')
  const deleteParent = (): string => hosts.run(0, 'ip', 'link', 'del', 'lan0')
  addParent()
  const range = ['--subnet', '192.168.73.0/24', '-o', 'parent=lan0']
  await skeinOk(first, 'network', 'create', '-d', 'macvlan', ...range, 'lan')
  await skeinOk(first, ...CREATE, '--name', 'web', '--network', 'lan', IMAGE)
  const [task] = await untilTasks(first, 'web', 1)
  const address = addressOn(task, 'eth1')
  const restored = (): Promise<string> =>
    until('the interface', () => Promise.resolve(addressOn(task, 'eth1') || undefined))

  deleteParent()
  await until('the problem', async () =>
    /"lan0" does not/.test((await skein(first, 'status')).stdout),
  )
  addParent()
  t.is(await restored(), address)

  await first.kill('SIGTERM')
  deleteParent()
  addParent()
  await first.start()
  t.is(await restored(), address)
})

kernelTest("a missing parent device is reported in the task's status (long)", async (t) => {
  using hosts = new TestHosts(PREFIX, '172.31.84', 1)
  await using swarm = await startSwarm(hosts)
  const first = swarm.node(0)
  const range = ['--subnet', '192.168.73.0/24', '-o', 'parent=eth7']
  await skeinOk(first, 'network', 'create', '-d', 'macvlan', ...range, 'lost')
  await skeinOk(first, ...CREATE, '--name', 'web', '--network', 'lost', IMAGE)
  const filters = encodeURIComponent(JSON.stringify({ service: ['web'] }))
  const error = await until('a rejected task', async () => {
    const [task] = (await api(first.socket, 'GET', `/tasks?filters=${filters}`)) as TaskJson[]
    return task?.Status.Err
  })
  t.regex(error, /device "eth7" does not exist; check the network's parent option/)
})
