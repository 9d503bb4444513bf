/**
 * Tests sites behind NAT routers. One node is public. The other two are at separate sites that use
 * the same private range and even the same address, so only the public node is directly reachable.
 * Names and ports must work between all nodes, and keep working when one site becomes reachable.
 */
import type { ExecutionContext } from 'ava'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { ReachabilityCheck } from '../harness/reachability.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { describeFailure, nowMs } from '../harness/load.ts'
import { startLoad } from '../harness/load-process.ts'
import { IMAGE, type TaskJson } from '../harness/swarm.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { nodeIdOf } from '../harness/web.ts'

const NODES = ['n1', 'n2', 'n3'] as const
const PORT = 8181
/** Indexes of the public hosts that act as routers, and of the external client. */
const [ROUTERS, CLIENT] = [[1, 2], 3] as const
/** Timeout for finding a path between two nodes. */
const TIMEOUT_MS = 60_000

/** Returns a server script that replies with the client's address and the service's name. */
function whoServer(name: string): string {
  const script = `#!/bin/sh\\necho; echo $REMOTE_ADDR ${name}\\n`
  return `mkdir -p /tmp/w/cgi-bin; printf '${script}' > /tmp/w/cgi-bin/who
    chmod +x /tmp/w/cgi-bin/who; httpd -f -p 80 -h /tmp/w & trap 'exit 0' TERM; wait`
}

/**
 * Requests the `whoServer` script from a namespace.
 * @throws if the request fails
 */
function fetchWho(namespace: string, endpoint: string): string {
  const output = runInside(namespace, 'curl', '-sS', '-m', '3', `http://${endpoint}/cgi-bin/who`)
  return output.trim().replace(/^\[(?:::ffff:)?([^\]]*)\]/, '$1')
}

interface Fixture {
  readonly swarm: HostSwarm
  readonly hosts: readonly string[]
  readonly tasks: readonly TaskJson[]
}

/** Checks that every node and every container can reach every service. */
async function checkAllServices(
  t: ExecutionContext,
  { swarm, hosts, tasks }: Fixture,
): Promise<void> {
  for (const [from, task] of tasks.entries()) {
    for (const [to, name] of NODES.entries()) {
      const untilResponse = (namespace: string, endpoint: () => string): Promise<string> =>
        until(
          `${name} to respond to ${namespace} on ${NODES[from]}`,
          () => Promise.resolve(fetchWho(namespace, endpoint())),
          TIMEOUT_MS,
        )
      const port = `${swarm.node(from).host}:${PORT + to}`
      t.regex(await untilResponse(at(hosts, from), () => port), new RegExp(` on-${name}$`))
      const output = await untilResponse(
        namespaceOf(task),
        () => resolve(task, `on-${name}`)[0] ?? '',
      )
      t.regex(
        output,
        new RegExp(`^10\\..* on-${name}$`),
        "the source must be the container's own address",
      )
    }
  }
}

testRequiring('namespaces', 'nftables').serial(
  'names and published ports work between sites behind routers',
  async (t) => {
    using internet = new TestHosts('skt-n', '203.0.113', 4)
    using siteA = new TestHosts('skt-o', '192.168.1', 1)
    using siteB = new TestHosts('skt-p', '192.168.1', 1)
    siteA.routeThrough(at(internet.names, ROUTERS[0]))
    siteB.routeThrough(at(internet.names, ROUTERS[1]))
    const endpoints = [internet, siteA, siteB].map(({ names, addresses }) => [
      at(names, 0),
      at(addresses, 0),
    ])
    const [names, addresses] = [0, 1].map((part) => endpoints.map((endpoint) => at(endpoint, part)))
    const hosts = { names: names ?? [], addresses: addresses ?? [] }
    await using swarm = await HostSwarm.formed(hosts, NODES.length, { managers: 1 })
    const first = swarm.node(0)
    const ids = await Promise.all(swarm.daemons.map(nodeIdOf))
    await skeinOk(first, 'network', 'create', 'shop')
    for (const [index, name] of NODES.entries()) {
      await skeinOk(
        first,
        ...['service', 'create', '--detach', '--name', `on-${name}`, '--network', 'shop'],
        ...['--constraint', `node.hostname==${name}`, '--publish', `${PORT + index}:80`],
        ...[IMAGE, 'sh', '-c', whoServer(`on-${name}`)],
      )
    }
    await swarm.untilRunning(first, NODES.length, TIMEOUT_MS)
    const tasks: TaskJson[] = []
    for (const name of NODES) tasks.push(at(await runningTasks(first, `on-${name}`), 0))
    const fixture = { swarm, hosts: hosts.names, tasks }

    await checkAllServices(t, fixture)
    // The proxy serves the port for the first seconds after the join.
    await until("the replica to see the client's address", () => {
      const outside = fetchWho(at(internet.names, CLIENT), `${first.host}:${PORT + 2}`)
      return Promise.resolve(outside === `${internet.addresses[CLIENT]} on-n3`)
    })
    const isRelayed = async (index: number, to: number): Promise<boolean> => {
      const { Warnings } = (await api(swarm.node(index).socket, 'GET', '/info')) as {
        readonly Warnings: readonly string[] | null
      }
      const output = `node ${ids[to]}: its containers are reached through the mesh`
      return (Warnings ?? []).some((text) => text.includes(output))
    }
    for (const [from, to] of [
      [0, 1],
      [0, 2],
      [1, 0],
      [1, 2],
      [2, 0],
      [2, 1],
    ] as const) {
      t.true(
        await isRelayed(from, to),
        `n${from + 1} must report that it reaches n${to + 1} through the mesh`,
      )
    }

    internet.run(ROUTERS[0], 'nft', 'delete', 'table', 'ip', 'translation')
    const network = ['192.168.1.0/24', 'via', at(internet.addresses, ROUTERS[0])]
    internet.run(0, 'ip', 'route', 'add', ...network)
    for (const [from, to] of [
      [0, 1],
      [1, 0],
    ] as const) {
      await until('the tunnel to be used', async () => !(await isRelayed(from, to)), TIMEOUT_MS)
    }
    await checkAllServices(t, fixture)
    t.true(await isRelayed(1, 2))
  },
)

testRequiring('namespaces', 'nftables').serial(
  'no request hangs when replicas start on a node that has just joined from behind NAT (long)',
  async (t) => {
    using internet = new TestHosts('skt-n', '203.0.113', 4)
    using site = new TestHosts('skt-o', '192.168.1', 1)
    site.routeThrough(at(internet.names, ROUTERS[0]))
    await using swarm = new HostSwarm({
      names: [at(internet.names, 0), ...site.names],
      addresses: [at(internet.addresses, 0), ...site.addresses],
    })
    await swarm.start()
    const [first, client] = [swarm.node(0), at(internet.names, CLIENT)]
    await skeinOk(first, 'swarm', 'init')
    await swarm.loadImage()
    const create = ['service', 'create', '--mode', 'global', '--name']
    await skeinOk(first, ...create, 'both', '--publish', `${PORT}:80`, IMAGE)
    await skeinOk(
      first,
      ...[...create, 'remote', '--detach', '--constraint', 'node.hostname==n2'],
      ...['--publish', `${PORT + 1}:80`, IMAGE, 'sh', '-c', whoServer('remote')],
    )
    const options = { clients: 2, timeoutMs: 3_000, pauseMs: 50 }
    const load = startLoad({
      wrapper: TestHosts.inside(client),
      host: first.host,
      port: PORT,
      options,
    })
    t.teardown(async () => void (await load.stop()))
    await load.started

    await swarm.join(swarm.node(1), 'worker')
    await swarm.untilRunning(first, 3, TIMEOUT_MS)
    const runningMs = nowMs()
    const fetchRemote = (): string => fetchWho(client, `${first.host}:${PORT + 1}`)
    const answer = await until('an answer', () => Promise.resolve(fetchRemote()))
    t.regex(answer, / remote$/)
    t.log(`the only replica answered after ${Math.round(nowMs() - runningMs)} ms`)
    await until('the kernel to take over, which preserves the client’s address', () =>
      Promise.resolve(fetchRemote() === `${internet.addresses[CLIENT]} remote`),
    )
    const bodies = new Set<string>()
    await until('both replicas to answer', () => {
      bodies.add(runInside(client, 'curl', '-sS', '-m', '3', `http://${first.host}:${PORT}/`))
      return Promise.resolve(bodies.size === 2)
    })
    t.log(`both replicas answered after ${Math.round(nowMs() - runningMs)} ms`)
    const { requests, failures, slowest } = await load.stop()
    t.log(`${requests} requests, of which the slowest took ${slowest?.durationMs.toFixed(0)} ms`)
    t.deepEqual(
      failures.map((failure) => describeFailure(failure, runningMs)),
      [],
    )
  },
)

testRequiring('namespaces', 'nftables').serial(
  'one forwarded port connects two sites behind NAT, even after a power cut (long)',
  async (t) => {
    t.timeout(240_000)
    using internet = new TestHosts('skt-n', '203.0.113', 2)
    using siteA = new TestHosts('skt-o', '192.168.1', 1)
    using siteB = new TestHosts('skt-p', '192.168.1', 1)
    siteA.routeThrough(at(internet.names, 0))
    siteB.routeThrough(at(internet.names, 1))
    internet.run(
      0,
      'nft',
      'add chain ip translation in { type nat hook prerouting priority dstnat; }',
    )
    const forwarded = ['iifname', 'eth0', 'tcp', 'dport', '2377', 'dnat', 'to', '192.168.1.1']
    internet.run(0, 'nft', 'add', 'rule', 'ip', 'translation', 'in', ...forwarded)
    const hosts = { names: [...siteA.names, ...siteB.names], addresses: ['0.0.0.0', '0.0.0.0'] }
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    const [first, second] = [swarm.node(0), swarm.node(1)]
    await skeinOk(first, 'swarm', 'init')
    const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'worker')
    await skeinOk(second, 'swarm', 'join', '--token', token, at(internet.addresses, 0))
    await swarm.untilReady(first, 2)
    await swarm.loadImage()
    const reachability = await ReachabilityCheck.create(swarm, hosts.names)
    t.log(`reached after ${await reachability.untilReached(TIMEOUT_MS)} ms`)

    for (const daemon of swarm.daemons) await daemon.kill('SIGKILL')
    await swarm.start()
    await t.notThrowsAsync(reachability.untilReached(TIMEOUT_MS))
  },
)
