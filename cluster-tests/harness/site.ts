/**
 * A site whose machines can lose their power, their cable and their uplink:
 *
 *   n1   n2   …   client
 *   └────┴────┴─────┴──── gateway (NAT) ──── uplink ──── hq
 *
 * Either the machines are the managers, or they are workers and `hq` is the only manager.
 */
import { rm } from 'node:fs/promises'
import { SKEIN, run, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { TestHosts } from './hosts.ts'
import { Machine } from './machine.ts'
import { listContainers } from './processes.ts'
import { TestSwarm } from './swarm.ts'

export const SITE_NEEDS = ['root', 'namespaces', 'nftables', 'overlays', 'busybox'] as const

const LAN = '172.31.120'
const WAN = '172.31.121'
export const FLOATING_ADDRESS = `${LAN}.50`

/** Flags for `service create` that keep a service at the site, where `containers` finds it. */
export const AT_SITE: readonly string[] = [
  ...['--constraint', 'node.labels.skein.site==shop', '--env', 'NODE={{.Node.Hostname}}'],
  ...['--env', 'SERVICE={{.Service.Name}}', '--env', 'TASK={{.Task.ID}}'],
]

interface SiteOptions {
  readonly size: number
  readonly role: 'manager' | 'worker'
}

export interface SiteContainer {
  readonly node: string
  readonly task: string
  readonly pid: number
}

export class Site extends TestSwarm {
  /** The first daemon is a manager. */
  override readonly daemons: readonly Daemon[]
  readonly machines: readonly Machine[]
  /** The machines, followed by the client. */
  readonly lan: TestHosts
  /** The prefix that runs a command on the client. */
  readonly onClient: readonly string[]
  readonly #wan = new TestHosts('skt-W', WAN, 2)
  readonly #allMachines: readonly Machine[]

  private constructor({ size, role }: SiteOptions) {
    super(0, 0)
    this.lan = new TestHosts('skt-L', LAN, size + 1)
    this.lan.routeThrough(at(this.#wan.names, 0))
    this.onClient = TestHosts.inside(at(this.lan.names, size))
    const options = { directory: this.directory, program: { command: [SKEIN], flags: [] } }
    this.machines = Array.from({ length: size }, (_, index) => {
      return new Machine(this.lan, index, { name: `n${index + 1}`, ...options })
    })
    const remote = role === 'worker' ? [new Machine(this.#wan, 1, { name: 'hq', ...options })] : []
    this.#allMachines = [...remote, ...this.machines]
    this.daemons = this.#allMachines.map(({ daemon }) => daemon)
  }

  /** Boots the machines, forms the swarm, labels the site and loads the demo image. */
  static async formed(options: SiteOptions): Promise<Site> {
    await using cleanup = new AsyncDisposableStack()
    const site = cleanup.use(new Site(options))
    await Promise.all(site.#allMachines.map((machine) => machine.start()))
    await site.form(options.role === 'manager' ? options.size : 1)
    await site.label('skein.site=shop')
    await site.loadImage()
    cleanup.move()
    return site
  }

  /** The host beyond the uplink, on which `hq` runs. */
  get outside(): { readonly address: string; readonly namespace: string } {
    return { address: at(this.#wan.addresses, 1), namespace: at(this.#wan.names, 1) }
  }

  machine(name: string): Machine {
    const machine = this.#allMachines.find((candidate) => candidate.name === name)
    if (machine === undefined) throw new Error(`no machine ${name}`)
    return machine
  }

  /** Runs a command on the first manager. */
  ok(...args: readonly string[]): Promise<string> {
    return skeinOk(this.node(0), ...args)
  }

  /** Repeats a command on the first manager until its output matches. */
  untilOutput(pattern: RegExp, ...args: readonly string[]): Promise<RegExpExecArray> {
    return until(`${args.join(' ')} to show ${pattern}`, async () => {
      const { stdout, stderr } = await skein(this.node(0), ...args)
      const match = pattern.exec(stdout)
      if (match === null) throw new Error(stdout + stderr)
      return match
    })
  }

  async label(label: string, machines = this.machines): Promise<void> {
    for (const { name } of machines) await this.ok('node', 'update', '--label-add', label, name)
  }

  /** Gives the machines the floating address, and waits until one of them holds it. */
  async shareAddress(machines = this.machines): Promise<void> {
    await this.label(`skein.floating-ip=${FLOATING_ADDRESS}/24`, machines)
    await this.holderOf(FLOATING_ADDRESS)
  }

  /** Waits until exactly one connected machine has the address. */
  holderOf(address: string): Promise<Machine> {
    return until(`one holder of ${address}`, () => {
      const holders = this.machines.filter(({ index }) => {
        const text = this.lan.run(index, 'ip', 'address', 'show', 'eth0')
        return text.includes('LOWER_UP') && text.includes(` ${address}/`)
      })
      return Promise.resolve(holders.length === 1 && holders[0])
    })
  }

  setUplink(state: 'up' | 'down'): void {
    this.#wan.setLink(0, state)
  }

  /** Sends an HTTP request from the client. @throws if there is no answer */
  async get(host: string, port: number, path = '/'): Promise<string> {
    const curl = ['curl', '-fsS', '--noproxy', '*', '--connect-timeout', '1', '--max-time', '10']
    const result = await run('env', [...this.onClient, ...curl, `http://${host}:${port}${path}`])
    if (result.code !== 0) throw new Error(result.stderr)
    return result.stdout.trim()
  }

  /** Asks the kernel for the containers of a service that was created with {@link AT_SITE}. */
  containers(service: string): SiteContainer[] {
    const own = new Set(this.machines.flatMap((machine) => machine.processes()))
    return listContainers()
      .filter(({ pid, env }) => own.has(pid) && env.get('SERVICE') === service)
      .map(({ pid, env }) => ({ node: env.get('NODE') ?? '', task: env.get('TASK') ?? '', pid }))
  }

  /** Waits until the service has exactly one container, on the given machine if there is one. */
  onlyContainer(service: string, machine?: Machine): Promise<SiteContainer> {
    return until(`one container of ${service} on ${machine?.name ?? 'any machine'}`, () => {
      const found = this.containers(service)
      const isPlaced = machine === undefined || found[0]?.node === machine.name
      if (found.length !== 1 || !isPlaced) throw new Error(JSON.stringify(found))
      return Promise.resolve(found[0])
    })
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    for (const machine of this.#allMachines) {
      await machine.cutPower()
      machine.disk[Symbol.dispose]()
    }
    this.lan[Symbol.dispose]()
    this.#wan[Symbol.dispose]()
    await rm(this.directory, { recursive: true })
  }
}
