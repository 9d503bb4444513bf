/** Two nodes that share an IPv4 and an IPv6 address, and a client on their LAN. */
import { skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from './hosts.ts'
import type { DaemonSettings } from './swarm.ts'

export const CLIENT = 2

export class FloatingSite implements AsyncDisposable {
  readonly hosts: TestHosts
  readonly swarm: HostSwarm
  readonly addresses: readonly [ipv4: string, ipv6: string]

  constructor(prefix: string, network: string, settings: readonly DaemonSettings[] = []) {
    this.hosts = new TestHosts(prefix, network, 3)
    const onAllAddresses = [0, 1].map((node) => ({
      listenAddress: '0.0.0.0:2377',
      ...settings[node],
    }))
    this.swarm = new HostSwarm(this.hosts, 2, onAllAddresses)
    this.addresses = [`${network}.50`, `fd00:${network.replaceAll('.', ':')}::50`]
  }

  get manager(): Daemon {
    return this.swarm.node(0)
  }

  /** Forms a swarm in which the first node is the manager, and holds the addresses. */
  async start(): Promise<void> {
    await this.swarm.start()
    await skeinOk(this.manager, 'swarm', 'init')
    await this.label(0)
    const token = await skeinOk(this.manager, 'swarm', 'join-token', '-q', 'worker')
    const target = `${this.hosts.addresses[0]}:2377`
    await skeinOk(this.swarm.node(1), 'swarm', 'join', '--token', token, target)
    await this.untilHeldBy(0)
    await this.label(1)
  }

  async update(node: number, ...flags: readonly string[]): Promise<void> {
    await skeinOk(this.manager, 'node', 'update', ...flags, `n${node + 1}`)
  }

  label(node: number, value = `${this.addresses[0]}/24,${this.addresses[1]}/64`): Promise<void> {
    return this.update(node, `--label-add=skein.floating-ip=${value}`)
  }

  has(node: number, address: string): boolean {
    return this.hosts.run(node, 'ip', 'address', 'show', 'to', address) !== ''
  }

  /** Whether exactly these nodes have the addresses. */
  isHeldBy(...nodes: readonly number[]): boolean {
    return this.addresses.every((address) =>
      [0, 1].every((node) => this.has(node, address) === nodes.includes(node)),
    )
  }

  async untilHeldBy(...nodes: readonly number[]): Promise<void> {
    await until(
      `the holders to be [${nodes.join()}]`,
      () => Promise.resolve(this.isHeldBy(...nodes)),
      60_000,
    )
  }

  /** Waits until `node` lists these states of the two nodes, for both addresses. */
  async untilListed(node: number, ...states: readonly string[]): Promise<void> {
    await until(`the states ${states.join()}`, async () => {
      const text = await skeinOk(
        this.swarm.node(node),
        'node',
        'floating-ips',
        '--format={{.State}}',
      )
      if (text !== [...states, ...states].join('\n')) throw new Error(text)
      return true
    })
  }

  untilStatus(pattern: RegExp): Promise<string> {
    return until(`the status to match ${pattern}`, async () => {
      const { stdout } = await skein(this.manager, 'status')
      if (!pattern.test(stdout.replaceAll(/\s+/g, ' '))) throw new Error(stdout)
      return stdout
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    using _hosts = this.hosts
    await this.swarm[Symbol.asyncDispose]()
  }
}
