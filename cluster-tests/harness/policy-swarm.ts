/**
 * A swarm for testing network rules: a manager, a worker that runs `db`, and two outside hosts.
 * `api`, `web` and `vault` run on both nodes. The rules are the example in
 * `docs/reference/policy.md`.
 */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { parse } from 'yaml'
import { at } from '../../src/base/assert.ts'
import { listenInNetns, netnsHost } from '../../src/network/testing/netns-sockets.ts'
import { ROOT, api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts, runInside } from './hosts.ts'
import { runningTasks } from './running-tasks.ts'
import { IMAGE } from './swarm.ts'
import { namespaceOf, resolve } from './task-dns.ts'

const PAGE = readFileSync(join(ROOT, 'docs/reference/policy.md'), 'utf8')

export const DOCUMENTED_POLICY = parse(/```yaml\n(network:[^`]+)```/.exec(PAGE)?.[1] ?? '') as {
  readonly network: readonly object[]
}

/** Every task serves both ports. `db` publishes the first. */
export const [TARGET_PORT, PRIVATE_PORT] = [80, 81]
const PUBLISHED_PORT = 8080
const SERVER = `httpd -p ${PRIVATE_PORT}; httpd -p ${TARGET_PORT}; trap exit TERM; sleep 999999 & wait`
const RESPONSE_TIMEOUT_MS = 5_000

/** A network namespace, and the address and port to connect to from there. */
export type Connection = readonly [namespace: string, address: string, port: number]

type Results = Readonly<Record<string, readonly string[]>>

/** The results under `DOCUMENTED_POLICY`. A pair is for connections from `api` and from `web`. */
export const EXPECTED_RESULTS: Results = {
  'Virtual IP, same node': ['allowed', 'refused'],
  'Virtual IP, other node': ['allowed', 'refused'],
  'Virtual IP over IPv6, other node': ['allowed', 'refused'],
  'Task address, same node': ['allowed', 'refused'],
  'Task address, other node': ['allowed', 'refused'],
  'Task address over IPv6, same node': ['allowed', 'refused'],
  'Task address, other node, encrypted': ['allowed', 'refused'],
  "Virtual IP at a published port's target": ['allowed', 'refused'],
  'Published port, same node': ['allowed', 'allowed'],
  'Published port, other node': ['allowed', 'allowed'],
  'Listed address and port': ['allowed', 'allowed'],
  'Listed IPv6 address and port': ['allowed', 'allowed'],
  'Listed address, other port': ['allowed', 'refused'],
  'Listed IPv6 address, other port': ['allowed', 'refused'],
  'Other address': ['allowed', 'refused'],
  "The task's own node": ['allowed', 'refused'],
  "The task's own node, at its gateway address": ['allowed', 'refused'],
  'Another node': ['allowed', 'refused'],
  'From an outside host to the published port of `db`': ['allowed'],
  'From an outside host to the published port of `db`, through the other node': ['allowed'],
  'From a node to the published port of `db`, through the userspace proxy': ['allowed'],
  'From one replica of `vault` to another': ['allowed'],
  'From `api` to `web`, whose replies are not limited by `to`': ['allowed'],
  'From a standalone container to `db`': ['refused'],
  'From the node of `db` to its task address': ['refused'],
  'From the other node to the task address of `db`': ['refused'],
}

export function connect([namespace, address, port]: Connection): Promise<Socket> {
  const any = address.includes(':') ? '::' : '0.0.0.0'
  return netnsHost(`/run/netns/${namespace}`, any).connect(port, address)
}

/** Sends a request, and returns `allowed`, `refused`, `no answer` or another error's message. */
export async function attempt(connection: Connection): Promise<string> {
  let socket: Socket | undefined
  try {
    socket = await connect(connection)
    socket.write('GET / HTTP/1.0\r\n\r\n')
    await once(socket, 'data', { signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS) })
    return 'allowed'
  } catch (error) {
    return String(error).split(': ').at(-1) ?? ''
  } finally {
    socket?.destroy()
  }
}

export function addressIn(namespace: string, family: '-4' | '-6' = '-4'): string {
  const text = runInside(namespace, 'ip', family, '-o', 'addr', 'show', 'eth0', 'scope', 'global')
  return at(/inet6? ([^/\s]+)/.exec(text) ?? [], 1)
}

interface StartOptions {
  /** Runs before the daemons start. */
  readonly prepare?: (hosts: TestHosts) => void
  /** Flags for `swarm init`. */
  readonly initFlags?: readonly string[]
}

export class PolicySwarm implements AsyncDisposable {
  readonly hosts: TestHosts
  readonly swarm: HostSwarm
  #cleanup = new AsyncDisposableStack()
  #connections: Readonly<Record<string, readonly Connection[]>> = {}

  private constructor(hosts: TestHosts, swarm: HostSwarm) {
    this.hosts = hosts
    this.swarm = swarm
  }

  static async start({ prepare, initFlags = [] }: StartOptions = {}): Promise<PolicySwarm> {
    await using cleanup = new AsyncDisposableStack()
    const hosts = cleanup.use(new TestHosts('sknp', '192.0.2', 4))
    prepare?.(hosts)
    for (const name of hosts.names) {
      for (const port of [443, 444]) {
        const server = createServer((socket) => socket.on('error', () => socket.destroy()).end('.'))
        cleanup.defer(() => void server.close())
        await listenInNetns(server, `/run/netns/${name}`, port, '::')
      }
    }
    const started = new PolicySwarm(
      hosts,
      cleanup.use(await HostSwarm.formed(hosts, 2, { managers: 1, initFlags })),
    )
    await started.#deploy()
    started.#cleanup = cleanup.move()
    return started
  }

  async apply(policy: object): Promise<void> {
    await api(this.swarm.node(0).socket, 'POST', '/skein/policy', policy)
  }

  async removePolicy(): Promise<void> {
    await api(this.swarm.node(0).socket, 'DELETE', '/skein/policy')
  }

  /** Creates a service with a task on each node, or on the one with the given index. */
  async create(
    Name: string,
    options: { node?: number; networks?: string[]; container?: object; spec?: object } = {},
  ): Promise<void> {
    const { node, networks = ['shop'], container, spec } = options
    await api(this.swarm.node(0).socket, 'POST', '/services/create', {
      Name,
      Mode: { Global: {} },
      TaskTemplate: {
        ContainerSpec: { Image: IMAGE, Command: ['sh', '-c', SERVER], ...container },
        Networks: networks.map((Target) => ({ Target })),
        Placement: { Constraints: node === undefined ? [] : [`node.hostname==n${node + 1}`] },
        RestartPolicy: { Delay: 1e8 },
      },
      ...spec,
    })
  }

  /** Waits for the service's task on a node, and returns its network namespace. */
  async namespace(service: string, node: number): Promise<string> {
    const manager = this.swarm.node(0)
    const { ID } = (await api(manager.socket, 'GET', `/nodes/n${node + 1}`)) as { ID: string }
    const task = await until(`${service} to run on n${node + 1}`, async () => {
      return (await runningTasks(manager, service)).find(({ NodeID }) => NodeID === ID) ?? false
    })
    return namespaceOf(task)
  }

  /** Lists a node's tables for network rules, such as `ip skein_12345678_policy`. */
  tables(node: number): string[] {
    return this.hosts.run(node, 'nft', 'list', 'tables').match(/\w+ skein_\w+_policy/g) ?? []
  }

  async untilTables(count: number): Promise<void> {
    await until(`${count} tables on each node`, () =>
      Promise.resolve([0, 1].every((node) => this.tables(node).length === count)),
    )
  }

  /** Tries every connection of `EXPECTED_RESULTS`. */
  async results(): Promise<Results> {
    const results: Record<string, readonly string[]> = {}
    for (const [row, connections] of Object.entries(this.#connections)) {
      results[row] = await Promise.all(connections.map(attempt))
    }
    return results
  }

  /** Waits until every connection works, which shows that only rules can refuse them. */
  async untilAllAllowed(timeoutMs?: number): Promise<void> {
    for (const [row, connections] of Object.entries(this.#connections)) {
      for (const connection of connections) {
        await until(row, async () => (await attempt(connection)) === 'allowed', timeoutMs)
      }
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#cleanup.disposeAsync()
  }

  async #deploy(): Promise<void> {
    const manager = this.swarm.node(0)
    for (const network of [
      { Name: 'shop', EnableIPv6: true, Attachable: true },
      { Name: 'safe', Options: { encrypted: '' } },
    ]) {
      await api(manager.socket, 'POST', '/networks/create', { Driver: 'overlay', ...network })
    }
    const Ports = [{ TargetPort: TARGET_PORT, PublishedPort: PUBLISHED_PORT }]
    await this.create('db', { node: 1, spec: { EndpointSpec: { Ports } } })
    await this.create('vault', { networks: ['shop', 'safe'] })
    for (const name of ['api', 'web']) await this.create(name)
    const id = await skeinOk(manager, 'run', '-d', '--network', 'shop', IMAGE, 'sh', '-c', SERVER)
    this.#connections = await this.#listConnections(`skein-${id.trim()}`)
  }

  async #listConnections(container: string): Promise<Record<string, readonly Connection[]>> {
    const { names, addresses, addresses6 } = this.hosts
    const on = (node: number, ...services: string[]): Promise<string[]> =>
      Promise.all(services.map((service) => this.namespace(service, node)))
    const [far, near] = [await on(0, 'api', 'web'), await on(1, 'api', 'web')]
    const [db = '', vault = ''] = await on(1, 'db', 'vault')
    const [dbAddress, vaultAddress] = [addressIn(db), addressIn(vault)]
    const client = at(await runningTasks(this.swarm.node(0), 'api'), 0)
    const [vip, vip6] = [at(resolve(client, 'db'), 0), at(resolve(client, 'db', 'AAAA'), 0)]
    const gateway = at(/default via (\S+)/.exec(runInside(db, 'ip', 'route')) ?? [], 1)
    const [farNode = '', nearNode = '', listed = '', other = ''] = addresses
    const [farHost = '', nearHost = '', outside = ''] = names
    const to = (from: readonly string[], address: string, port = PRIVATE_PORT): Connection[] =>
      from.map((namespace) => [namespace, address, port])
    return {
      'Virtual IP, same node': to(near, vip),
      'Virtual IP, other node': to(far, vip),
      'Virtual IP over IPv6, other node': to(far, vip6),
      'Task address, same node': to(near, dbAddress),
      'Task address, other node': to(far, dbAddress),
      'Task address over IPv6, same node': to(near, addressIn(db, '-6')),
      'Task address, other node, encrypted': to(far, vaultAddress),
      "Virtual IP at a published port's target": to(far, vip, TARGET_PORT),
      'Published port, same node': to(near, nearNode, PUBLISHED_PORT),
      'Published port, other node': to(far, farNode, PUBLISHED_PORT),
      'Listed address and port': to(near, listed, 443),
      'Listed IPv6 address and port': to(near, at(addresses6, 2), 443),
      'Listed address, other port': to(near, listed, 444),
      'Listed IPv6 address, other port': to(near, at(addresses6, 2), 444),
      'Other address': to(near, other, 443),
      "The task's own node": to(near, nearNode, 443),
      "The task's own node, at its gateway address": to(near, gateway, 443),
      'Another node': to(near, farNode, 443),
      'From an outside host to the published port of `db`': to([outside], nearNode, PUBLISHED_PORT),
      'From an outside host to the published port of `db`, through the other node': to(
        [outside],
        farNode,
        PUBLISHED_PORT,
      ),
      'From a node to the published port of `db`, through the userspace proxy': to(
        [farHost],
        '127.0.0.1',
        PUBLISHED_PORT,
      ),
      'From one replica of `vault` to another': to(await on(0, 'vault'), vaultAddress),
      'From `api` to `web`, whose replies are not limited by `to`': to(
        [at(far, 0)],
        addressIn(at(near, 1)),
      ),
      'From a standalone container to `db`': to([container], vip),
      'From the node of `db` to its task address': to([nearHost], dbAddress),
      'From the other node to the task address of `db`': to([farHost], dbAddress),
    }
  }
}
