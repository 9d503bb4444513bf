/**
 * Tests a partial mesh of real daemons. Three simulated hosts share a bridge, and packets between
 * the first and third are dropped. The second host must relay everything between them: votes,
 * proposals, an image and client requests. Then the link is restored.
 */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { run, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { nodeIdOf } from '../harness/web.ts'
import { IMAGE, type NodeJson } from '../harness/swarm.ts'

const PORT = 8078

/** Makes the first and third hosts drop each other's packets, as a firewall would. */
function cutLink(hosts: TestHosts): void {
  for (const [host, other] of [
    [0, hosts.addresses[2]],
    [2, hosts.addresses[0]],
  ] as const) {
    hosts.run(host, 'nft', 'add', 'table', 'inet', 'wall')
    hosts.run(host, 'nft', 'add chain inet wall in { type filter hook input priority 0; }')
    hosts.run(host, 'nft', 'add chain inet wall out { type filter hook output priority 0; }')
    hosts.run(host, 'nft', `add rule inet wall in ip saddr ${other} drop`)
    hosts.run(host, 'nft', `add rule inet wall out ip daddr ${other} drop`)
  }
}

function restoreLink(hosts: TestHosts): void {
  for (const host of [0, 2]) hosts.run(host, 'nft', 'delete', 'table', 'inet', 'wall')
}

/** Requests a host's published port from that same host. */
async function fetchOn(hosts: TestHosts, index: 0 | 2): Promise<string> {
  const url = `http://${hosts.addresses[index]}:${PORT}/`
  const script = `fetch(${JSON.stringify(url)}).then((r) => r.text()).then((t) => console.log(t.trim()))`
  const [command = '', ...args] = [
    ...TestHosts.inside(hosts.names[index] ?? ''),
    ...[process.execPath, '-e', script],
  ]
  const { code, stdout, stderr } = await run(command, args, { timeoutMs: 10_000 })
  if (code !== 0) throw new Error(`no response from ${url}: ${stderr}`)
  return stdout.trim()
}

interface ReachabilityChange {
  readonly peer: string
  readonly reachable: boolean
  readonly via?: string
}

/** Returns the daemon's latest logged route to a peer, or undefined if it has logged none. */
function lastRoute(daemon: Daemon, peer: string): string | undefined {
  const changes = daemon
    .log()
    .split('\n')
    .filter((line) => line.includes('peer reachability changed'))
    .map((line) => JSON.parse(line) as ReachabilityChange)
    .filter((change) => change.peer === peer)
  const last = changes.at(-1)
  if (last === undefined) return undefined
  return last.reachable ? (last.via ?? 'direct') : 'none'
}

function allReady(nodes: readonly NodeJson[]): boolean {
  return nodes.length === 3 && nodes.every((node) => node.Status.State === 'ready')
}

testRequiring('namespaces').serial(
  'two managers without a direct link work through the third, and reconnect once it is restored',
  async (t) => {
    using hosts = new TestHosts('skt-r', '172.31.78', 3)
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    await swarm.form(3)
    const [first, second, third] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    const [firstId, secondId, thirdId] = await Promise.all([first, second, third].map(nodeIdOf))
    t.is(lastRoute(first, thirdId ?? ''), 'direct')

    cutLink(hosts)
    const cutMs = Date.now()
    await until('both ends to route through the second host', () =>
      Promise.resolve(
        lastRoute(first, thirdId ?? '') === secondId &&
          lastRoute(third, firstId ?? '') === secondId,
      ),
    )
    t.log(`relayed ${Date.now() - cutMs} ms after the packets were dropped`)
    // Drain the relay, so that it never stores the image and can only forward it.
    await skeinOk(second, 'node', 'update', '--availability', 'drain', secondId ?? '')
    await swarm.loadImage(first)
    await skeinOk(
      third,
      ...['service', 'create', '--detach', '--name', 'web', '--replicas', '2'],
      ...['--publish', `${PORT}:80`, '--restart-delay', '0s', IMAGE],
    )
    const tasks = await swarm.untilRunning(first, 2, 60_000)
    const nodes = tasks.map((task) => task.NodeID).toSorted()
    t.deepEqual(
      nodes,
      [firstId ?? '', thirdId ?? ''].toSorted(),
      'the image must have been transferred through the relay',
    )

    await skeinOk(third, 'node', 'update', '--availability', 'active', secondId ?? '')
    await skeinOk(third, 'service', 'scale', '--detach', 'web=3')
    await swarm.untilRunning(third, 3, 60_000)
    for (const index of [0, 2] as const) {
      const seen = new Set<string>()
      await until(`all three replicas to respond on host ${index + 1}`, async () => {
        seen.add(await fetchOn(hosts, index))
        return seen.size === 3
      })
    }
    await swarm.leader()
    for (const daemon of swarm.daemons) t.true(allReady(await swarm.nodes(daemon)))

    restoreLink(hosts)
    await until('both ends to connect directly again', () =>
      Promise.resolve(
        lastRoute(first, thirdId ?? '') === 'direct' &&
          lastRoute(third, firstId ?? '') === 'direct',
      ),
    )
    t.truthy(await fetchOn(hosts, 0))
    await skeinOk(third, 'service', 'scale', '--detach', 'web=2')
    await swarm.untilRunning(first, 2)
  },
)
