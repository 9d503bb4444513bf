/**
 * Checks that a node restores its host's original state when it leaves the swarm: rules, devices,
 * routes, sysctls, namespace files, mounts and cgroups are compared before and after. This must
 * also hold after a daemon crash and after a purge. The daemons and containers are real and run on
 * simulated hosts.
 */
import { existsSync, readFileSync, readdirSync } from 'node:fs'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SKEIN, run, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial

/**
 * Commands that dump each kind of host state, omitting entries that the kernel manages dynamically.
 */
const DUMP_COMMANDS: Readonly<Record<string, string>> = {
  rules: 'nft list ruleset',
  devices: 'ip -details link',
  addresses: 'ip address',
  routes: 'ip route show table all; ip -6 route show table all',
  policies: 'ip rule; ip -6 rule',
  neighbours: 'ip neigh show nud permanent; ip neigh show proxy; ip -6 neigh show nud permanent',
  forwarding: 'bridge fdb show',
  settings: 'sysctl -a -r "^net\\." 2>/dev/null | grep -v nf_conntrack_count',
}

/** Captures a host's state as text, by kind. */
function captureState(hosts: TestHosts, index: number, daemon: Daemon): Record<string, string> {
  const entries = Object.entries(DUMP_COMMANDS).map(([kind, command]) => {
    return [kind, hosts.run(index, 'sh', '-c', command)] as const
  })
  const { dataDirectory } = daemon
  const mounts = readFileSync('/proc/self/mounts', 'utf8').split('\n')
  return {
    ...Object.fromEntries(entries),
    mounts: mounts.filter((line) => line.includes(dataDirectory)).join('\n'),
  }
}

/** Returns the lines that differ between two states, marked `-` if removed and `+` if added. */
function difference(before: Record<string, string>, after: Record<string, string>): string[] {
  return Object.keys(before).flatMap((kind) => {
    const [oldLines, newLines] = [before[kind]?.split('\n') ?? [], after[kind]?.split('\n') ?? []]
    return [
      ...oldLines.filter((line) => !newLines.includes(line)).map((line) => `${kind} - ${line}`),
      ...newLines.filter((line) => !oldLines.includes(line)).map((line) => `${kind} + ${line}`),
    ]
  })
}

/**
 * Lists the network namespaces and cgroups of the given tasks. All simulated hosts share the
 * directories that contain them.
 */
function taskResources(tasks: readonly string[]): string[] {
  const directories = ['/run/netns', '/sys/fs/cgroup', '/sys/fs/cgroup/skein']
  const names = directories.flatMap((location) =>
    existsSync(location) ? readdirSync(location) : [],
  )
  return names.filter((name) => tasks.some((task) => name.includes(task)))
}

kernelTest("leaving the swarm restores the host's state, even after a crash", async (t) => {
  using hosts = new TestHosts('skt-l', '172.31.83', 2)
  for (const index of [0, 1]) {
    // Choose sysctl values that the daemon cannot restore by simply turning forwarding off again.
    hosts.run(index, 'sh', '-c', 'echo 0 >/proc/sys/net/ipv4/ip_forward')
    hosts.run(index, 'sh', '-c', 'echo 1 >/proc/sys/net/ipv4/conf/eth0/forwarding')
    hosts.run(index, 'sh', '-c', 'echo 0 >/proc/sys/net/ipv4/conf/all/accept_redirects')
    hosts.run(index, 'nft', 'add table ip bystander')
    const addresses = (): string => hosts.run(index, 'ip', 'address')
    await until('addresses', () => Promise.resolve(!addresses().includes('tentative')))
  }
  await using swarm = new HostSwarm(hosts)
  const [first, second] = [swarm.node(0), swarm.node(1)]
  const before = [captureState(hosts, 0, first), captureState(hosts, 1, second)]
  const changes = (index: 0 | 1): string[] => {
    const daemon = swarm.node(index)
    return difference(before[index] ?? {}, captureState(hosts, index, daemon))
  }
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage(first)
  await skeinOk(first, 'network', 'create', '--ipv6', 'front')
  const create = ['service', 'create', '--detach', '--mode', 'global', '--network', 'front']
  await skeinOk(first, ...create, '--name', 'web', '--publish', '8079:80', IMAGE)
  const tasks = await swarm.untilRunning(first, 2, 60_000)
  const ids = tasks.map((task) => task.ID)
  t.is(taskResources(ids).length > 0, true, 'a running task must have a namespace or cgroup')
  t.true(changes(1).includes('settings + net.ipv4.ip_forward = 1'))

  await skeinOk(second, 'swarm', 'leave')
  t.deepEqual(changes(1), [], 'after leaving')

  await swarm.join(second, 'worker')
  await swarm.untilRunning(first, 2, 60_000)
  await second.kill()
  await second.start()
  await skeinOk(second, 'swarm', 'leave')
  t.deepEqual(changes(1), [], 'after a crash and leaving')

  await swarm.join(second, 'worker')
  await swarm.untilRunning(first, 2, 60_000)
  await second.kill()
  const { listenAddress } = second.options
  const { dataDirectory } = second
  const location = ['--data-dir', dataDirectory, '--listen-addr', listenAddress]
  const [file, ...args] = [...TestHosts.inside(hosts.names[1] ?? ''), SKEIN]
  const purged = await run(file, [...args, 'daemon', '--purge', ...location])
  t.is(purged.code, 0, purged.stderr)
  t.deepEqual(changes(1), [], 'after a crash and a purge')

  const last = await swarm.running(first)
  await skeinOk(first, 'swarm', 'leave', '--force')
  t.deepEqual(changes(0), [], 'after the last node left')
  const all = [...ids, ...last.map((task) => task.ID)]
  await until('the namespaces and cgroups to be removed', () =>
    Promise.resolve(taskResources(all).length === 0),
  )
})
