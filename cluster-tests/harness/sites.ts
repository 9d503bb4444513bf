/**
 * One swarm at several sites. Each site has a LAN, a client and a router, and the managers are on
 * the network that connects the routers:
 *
 *   north1  north2  client           south1  south2  client
 *   └───────┴───────┴─ router        └───────┴───────┴─ router
 *                        │ uplink                         │ uplink
 *   hq1  hq2 ────────────┴────────────────────────────────┘
 */
import { Daemon, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { TestHosts } from './hosts.ts'
import { listContainers } from './processes.ts'
import { TestSwarm } from './swarm.ts'

export const SITES_NEEDS = ['root', 'namespaces', 'nftables', 'busybox'] as const

const WAN = '172.31.130'
const MESH_PORT = 2377
/** The protocol field of the inner IP header is 39 bytes after the start of the UDP header. */
const ICMP_IN_VXLAN = 'udp dport 4789 @th,312,8 1'

/** Flags for `service create` that let `containers` find a service's containers. */
export const TRACEABLE: readonly string[] = [
  ...['--env', 'NODE={{.Node.Hostname}}', '--env', 'SERVICE={{.Service.Name}}'],
  ...['--env', 'TASK={{.Task.ID}}'],
]

interface SitesOptions {
  /** The number of workers at each site, by its name. */
  readonly sites: Readonly<Record<string, number>>
  /** Default: 1. */
  readonly managers?: number
  /** Whether the routers masquerade, so that nobody can connect to a site. Default: false. */
  readonly nat?: boolean
  /** Variables for every daemon. */
  readonly env?: Readonly<Record<string, string>>
}

export interface TestSite {
  readonly name: string
  /** The workers, which are named after the site: north1, north2 and so on. */
  readonly daemons: readonly Daemon[]
  /** The workers' hosts, followed by the client. */
  readonly lan: TestHosts
  /** The index of the site's router in `Sites.wan`. */
  readonly router: number
}

export interface UplinkTraffic {
  readonly receivedBytes: number
  readonly sentBytes: number
  /** Packets in either direction, other than those of the mesh and the tunnels' probes. */
  readonly servicePackets: number
}

export class Sites extends TestSwarm {
  /** The managers, followed by the workers of each site. */
  override readonly daemons: readonly Daemon[]
  readonly managers: readonly Daemon[]
  readonly sites: readonly TestSite[]
  /** The managers' hosts, followed by the routers. */
  readonly wan: TestHosts

  constructor({ sites, managers = 1, nat = false, env = {} }: SitesOptions) {
    super(0, 0)
    const entries = Object.entries(sites)
    const daemonOn = (hosts: TestHosts, prefix: string, index: number): Daemon =>
      new Daemon({
        name: `${prefix}${index + 1}`,
        directory: this.directory,
        listenAddress: `${hosts.addresses[index]}:${MESH_PORT}`,
        wrapper: TestHosts.inside(at(hosts.names, index)),
        env,
      })
    this.wan = new TestHosts('skt-Q', WAN, managers + entries.length)
    this.managers = Array.from({ length: managers }, (_, index) => daemonOn(this.wan, 'hq', index))
    this.sites = entries.map(([name, size], number) => {
      const network = `172.31.${131 + number}`
      const lan = new TestHosts(`skt${number}Q`, network, size + 1)
      const router = managers + number
      this.#connect(lan, router)
      if (!nat) this.#route(network, router)
      const daemons = Array.from({ length: size }, (_, index) => daemonOn(lan, name, index))
      return { name, daemons, lan, router }
    })
    this.daemons = [...this.managers, ...this.sites.flatMap(({ daemons }) => daemons)]
  }

  /** Starts the daemons, forms the swarm, labels the workers and loads the demo image into hq1. */
  static async formed(options: SitesOptions): Promise<Sites> {
    await using cleanup = new AsyncDisposableStack()
    const swarm = cleanup.use(new Sites(options))
    await swarm.start()
    await swarm.form(swarm.managers.length)
    for (const { name, daemons } of swarm.sites) {
      for (const { options: node } of daemons) {
        await swarm.ok('node', 'update', '--label-add', `skein.site=${name}`, node.name)
      }
    }
    await swarm.loadImage()
    cleanup.move()
    return swarm
  }

  site(name: string): TestSite {
    const site = this.sites.find((candidate) => candidate.name === name)
    if (site === undefined) throw new Error(`no site ${name}`)
    return site
  }

  /** The first manager whose daemon is running. */
  get manager(): Daemon {
    return this.managers.find(({ running }) => running) ?? this.node(0)
  }

  /** Runs a command on a manager. */
  ok(...args: readonly string[]): Promise<string> {
    return skeinOk(this.manager, ...args)
  }

  /** Repeats a command on a manager until its output matches. */
  untilOutput(pattern: RegExp, ...args: readonly string[]): Promise<RegExpExecArray> {
    return until(`${args.join(' ')} to show ${pattern}`, async () => {
      const { stdout, stderr } = await skein(this.manager, ...args)
      const match = pattern.exec(stdout)
      if (match === null) throw new Error(stdout + stderr)
      return match
    })
  }

  setUplink(site: string, state: 'up' | 'down'): void {
    this.wan.setLink(this.site(site).router, state)
  }

  /** Everything that has crossed a site's uplink so far. */
  traffic(site: string): UplinkTraffic {
    const { router } = this.site(site)
    const counter = this.wan.run(router, 'nft', 'list', 'counter', 'inet', 'uplink', 'other')
    return {
      receivedBytes: this.wan.bytes(router, 'rx'),
      sentBytes: this.wan.bytes(router, 'tx'),
      servicePackets: Number(/packets (\d+)/.exec(counter)?.[1]),
    }
  }

  /** Sends an HTTP request from a site's client. @throws if there is no answer */
  async get(site: string, url: string): Promise<string> {
    const client = TestHosts.inside(at(this.site(site).lan.names, this.site(site).daemons.length))
    const curl = ['curl', '-fsS', '--noproxy', '*', '--connect-timeout', '3', '--max-time', '20']
    const result = await run('env', [...client, ...curl, url])
    if (result.code !== 0) throw new Error(result.stderr)
    return result.stdout.trim()
  }

  /** Asks the kernel for the containers of a service that was created with {@link TRACEABLE}. */
  containers(service: string): { node: string; pid: number; env: ReadonlyMap<string, string> }[] {
    return listContainers()
      .filter(({ env }) => env.get('SERVICE') === service)
      .map(({ pid, env }) => ({ node: env.get('NODE') ?? '', pid, env }))
      .toSorted((a, b) => a.node.localeCompare(b.node) || a.pid - b.pid)
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.daemons.map((daemon) => daemon.kill()))
    await super[Symbol.asyncDispose]()
    for (const { lan } of this.sites) lan[Symbol.dispose]()
    this.wan[Symbol.dispose]()
  }

  #connect(lan: TestHosts, router: number): void {
    lan.routeThrough(at(this.wan.names, router))
    const mesh = `tcp dport ${MESH_PORT} accept; tcp sport ${MESH_PORT} accept`
    const rules = `type filter hook forward priority 0; ${mesh}; ${ICMP_IN_VXLAN} accept; counter name other`
    this.wan.run(
      router,
      'nft',
      `table inet uplink { counter other {}; chain count { ${rules}; }; }`,
    )
  }

  /** Replaces a router's address translation with routes to its LAN. */
  #route(network: string, router: number): void {
    this.wan.run(router, 'nft', 'delete table ip translation')
    const route = [`${network}.0/24`, 'via', at(this.wan.addresses, router)]
    for (const index of this.wan.names.keys()) {
      if (index !== router) this.wan.run(index, 'ip', 'route', 'add', ...route)
    }
  }
}
