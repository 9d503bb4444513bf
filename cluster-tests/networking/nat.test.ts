/**
 * Sites behind routers that translate addresses: a node in the open, and two at sites of their own
 * with one private range, and even one address. Only the first can be reached by the others. What
 * users ask for works from each to each, and still does when one site becomes reachable.
 */
import type { ExecutionContext } from 'ava'
import { at } from '../../src/base/assert.ts'
import { needing } from '../../src/base/testing/needs.ts'
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { ReachabilityCheck } from '../harness/reachability.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import type { TaskJson } from '../harness/swarm.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { nodeIdOf } from '../harness/web.ts'

const NODES = ['n1', 'n2', 'n3'] as const
const PORT = 8181
/** Which of the hosts in the open are routers, and who asks from outside. */
const [ROUTERS, CLIENT] = [[1, 2], 3] as const
/** Most that a way may take to be found. */
const LIMIT_MS = 60_000

/** Answers with the client's address and the service's name. */
function who(name: string): string {
  const script = `#!/bin/sh\\necho; echo $REMOTE_ADDR ${name}\\n`
  return `mkdir -p /tmp/w/cgi-bin; printf '${script}' > /tmp/w/cgi-bin/who
    chmod +x /tmp/w/cgi-bin/who; httpd -f -p 80 -h /tmp/w & trap 'exit 0' TERM; wait`
}

/** What a web server answers to somebody in a namespace. @throws when it does not */
function ask(namespace: string, place: string): string {
  const said = runInside(namespace, 'curl', '-sS', '-m', '3', `http://${place}/cgi-bin/who`)
  return said.trim().replace(/^\[(?:::ffff:)?([^\]]*)\]/, '$1')
}

interface Scene {
  readonly swarm: HostSwarm
  readonly hosts: readonly string[]
  readonly tasks: readonly TaskJson[]
}

/** Each node and each container asks for each service. */
async function askAll(t: ExecutionContext, { swarm, hosts, tasks }: Scene): Promise<void> {
  for (const [from, task] of tasks.entries()) {
    for (const [to, name] of NODES.entries()) {
      const answers = (namespace: string, place: () => string): Promise<string> =>
        until(
          `${name} to answer ${namespace} at ${NODES[from]}`,
          () => Promise.resolve(ask(namespace, place())),
          LIMIT_MS,
        )
      const port = `${swarm.node(from).host}:${PORT + to}`
      t.regex(await answers(at(hosts, from), () => port), new RegExp(` on-${name}$`))
      const said = await answers(namespaceOf(task), () => resolve(task, `on-${name}`)[0] ?? '')
      t.regex(said, new RegExp(`^10\\..* on-${name}$`), 'from the container’s own address')
    }
  }
}

needing('namespaces', 'nftables').serial(
  'names and published ports work between sites behind routers',
  async (t) => {
    using open = new TestHosts('skt-n', '203.0.113', 4)
    using near = new TestHosts('skt-o', '192.168.1', 1)
    using far = new TestHosts('skt-p', '192.168.1', 1)
    near.routeThrough(at(open.names, ROUTERS[0]))
    far.routeThrough(at(open.names, ROUTERS[1]))
    const places = [open, near, far].map(({ names, addresses }) => [at(names, 0), at(addresses, 0)])
    const [names, addresses] = [0, 1].map((part) => places.map((place) => at(place, part)))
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
        ...[IMAGE, 'sh', '-c', who(`on-${name}`)],
      )
    }
    await swarm.untilRunning(first, NODES.length, LIMIT_MS)
    const tasks: TaskJson[] = []
    for (const name of NODES) tasks.push(at(await runningTasks(first, `on-${name}`), 0))
    const scene = { swarm, hosts: hosts.names, tasks }

    await askAll(t, scene)
    const outside = ask(at(open.names, CLIENT), `${first.host}:${PORT + 2}`)
    t.is(outside, `${open.addresses[CLIENT]} on-n3`, 'the client’s address is seen')
    const carried = async (index: number, to: number): Promise<boolean> => {
      const { Warnings } = (await api(swarm.node(index).socket, 'GET', '/info')) as {
        readonly Warnings: readonly string[] | null
      }
      const said = `node ${ids[to]}: its containers are reached through the mesh`
      return (Warnings ?? []).some((text) => text.includes(said))
    }
    for (const [from, to] of [
      [0, 1],
      [0, 2],
      [1, 0],
      [1, 2],
      [2, 0],
      [2, 1],
    ] as const) {
      t.true(await carried(from, to), `n${from + 1} says how it reaches n${to + 1}`)
    }

    open.run(ROUTERS[0], 'nft', 'delete', 'table', 'ip', 'translation')
    const network = ['192.168.1.0/24', 'via', at(open.addresses, ROUTERS[0])]
    open.run(0, 'ip', 'route', 'add', ...network)
    for (const [from, to] of [
      [0, 1],
      [1, 0],
    ] as const) {
      await until('the tunnel to be used', async () => !(await carried(from, to)), LIMIT_MS)
    }
    await askAll(t, scene)
    t.true(await carried(1, 2))
  },
)

needing('namespaces', 'nftables').serial(
  'of two sites behind routers one forwards a port, which is enough, also after a power cut (long)',
  async (t) => {
    t.timeout(240_000)
    using open = new TestHosts('skt-n', '203.0.113', 2)
    using near = new TestHosts('skt-o', '192.168.1', 1)
    using far = new TestHosts('skt-p', '192.168.1', 1)
    near.routeThrough(at(open.names, 0))
    far.routeThrough(at(open.names, 1))
    open.run(0, 'nft', 'add chain ip translation in { type nat hook prerouting priority dstnat; }')
    const forwarded = ['iifname', 'eth0', 'tcp', 'dport', '2377', 'dnat', 'to', '192.168.1.1']
    open.run(0, 'nft', 'add', 'rule', 'ip', 'translation', 'in', ...forwarded)
    const hosts = { names: [...near.names, ...far.names], addresses: ['0.0.0.0', '0.0.0.0'] }
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    const [first, second] = [swarm.node(0), swarm.node(1)]
    await skeinOk(first, 'swarm', 'init')
    const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'worker')
    await skeinOk(second, 'swarm', 'join', '--token', token, at(open.addresses, 0))
    await swarm.untilReady(first, 2)
    await swarm.loadImage()
    const everywhere = await ReachabilityCheck.create(swarm, hosts.names)
    t.log(`reached after ${await everywhere.untilReached(LIMIT_MS)} ms`)

    for (const daemon of swarm.daemons) await daemon.kill('SIGKILL')
    await swarm.start()
    await t.notThrowsAsync(everywhere.untilReached(LIMIT_MS))
  },
)
