/**
 * Simulated hosts: network namespaces on one bridge. The bridge has no address, so the test machine
 * itself is not on their network. Each daemon that runs in one has its own network stack.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync } from 'node:fs'
import { Daemon } from '../../scripts/daemon-process.ts'
import { TestSwarm, type DaemonSettings } from './swarm.ts'

/**
 * Use only the system directories, because npm puts an unrelated program named `nft` first on the
 * PATH.
 */
const TOOL_ENVIRONMENT = { ...process.env, PATH: '/usr/sbin:/sbin:/usr/bin:/bin' }

/** Where `ip netns` keeps namespaces. */
const NETNS_DIRECTORY = '/run/netns'

/**
 * Creates the namespaces `<prefix><pid>-0`, `<prefix><pid>-1`, … with the IPv4 addresses
 * `<network>.1`, `<network>.2`, … and the IPv6 addresses `fd00:<network>::1`, `fd00:<network>::2`,
 * …
 *
 * Every name includes the process ID in base 36, so concurrent runs of a test do not collide. Each
 * run removes the leftovers of killed runs. Runs may share a subnet because no bridge has an
 * address. The prefix is limited to five characters, or the veth names become too long.
 */
export class TestHosts implements Disposable {
  readonly names: readonly string[]
  readonly addresses: readonly string[]
  readonly addresses6: readonly string[]
  readonly #bridge: string
  readonly #network: string

  constructor(prefix: string, network: string, count: number) {
    removeAbandoned(prefix)
    this.#network = network
    const runName = `${prefix}${process.pid.toString(36)}`
    this.names = Array.from({ length: count }, (_, index) => `${runName}-${index}`)
    this.addresses = this.names.map((_, index) => `${network}.${index + 1}`)
    const network6 = `fd00:${network.replaceAll('.', ':')}`
    this.addresses6 = this.names.map((_, index) => `${network6}::${index + 1}`)
    this.#bridge = `${runName}br`
    this[Symbol.dispose]()
    ip('link', 'add', this.#bridge, 'type', 'bridge')
    ip('link', 'set', this.#bridge, 'up')
    for (const index of this.names.keys()) this.#create(index)
  }

  #create(index: number, ...settings: readonly string[]): void {
    const name = this.names[index] ?? ''
    ip('netns', 'add', name)
    this.#plug(index, ...settings)
  }

  #plug(index: number, ...settings: readonly string[]): void {
    const name = this.names[index] ?? ''
    const veth = `${name}-0`
    ip('link', 'add', veth, 'type', 'veth', 'peer', 'name', 'eth0', ...settings, 'netns', name)
    ip('link', 'set', veth, 'master', this.#bridge, 'up')
    ip('-n', name, 'addr', 'add', `${this.addresses[index]}/24`, 'dev', 'eth0')
    ip('-n', name, 'addr', 'add', `${this.addresses6[index]}/64`, 'dev', 'eth0', 'nodad')
    ip('-n', name, 'link', 'set', 'eth0', 'up')
    ip('-n', name, 'link', 'set', 'lo', 'up')
    ip('-n', name, 'route', 'add', 'default', 'via', `${this.#network}.254`)
  }

  /** Gives a host a new network stack with the same addresses, as a reboot would. */
  reset(index: number): void {
    const name = this.names[index] ?? ''
    const mac = this.#unplug(index)
    ip('netns', 'del', name)
    this.#create(index, 'address', mac)
  }

  /** Deletes a host's device and creates it again, as a network manager does with a VLAN. */
  recreateDevice(index: number): void {
    this.#plug(index, 'address', this.#unplug(index))
  }

  /** Returns the MAC address that the device had. */
  #unplug(index: number): string {
    const mac = /ether (\S+)/.exec(this.run(index, 'ip', 'link', 'show', 'eth0'))?.[1] ?? ''
    ip('link', 'del', `${this.names[index]}-0`)
    return mac
  }

  /** Makes this process the hosts' gateway. Use it only inside a sandbox (`sandbox.ts`). */
  attachSandbox(): void {
    // A bridge without an address of its own takes one from its ports, which `reset` replaces.
    ip('link', 'set', this.#bridge, 'address', '02:00:00:00:00:fd')
    ip('addr', 'add', `${this.#network}.254/24`, 'dev', this.#bridge)
  }

  /**
   * Makes the bridge drop the packets in one direction, until `stopDropping` is called with the same
   * name. Use it only inside a sandbox, which removes the rules.
   */
  drop(name: string, from: readonly number[], to: readonly number[]): void {
    const ports = (hosts: readonly number[]): string =>
      hosts.map((index) => `"${this.names[index]}-0"`).join(', ')
    const rule = `iifname { ${ports(from)} } oifname { ${ports(to)} } ether type != arp drop`
    nft(`table bridge ${name} { chain cut { type filter hook forward priority 0; ${rule}; }; }`)
  }

  stopDropping(name: string): void {
    nft(`add table bridge ${name}; delete table bridge ${name}`)
  }

  /** Returns the command prefix that runs a command in the named namespace. */
  static inside(name: string): readonly string[] {
    return ['nsenter', `--net=${NETNS_DIRECTORY}/${name}`]
  }

  /**
   * Runs a command on a host and returns its output.
   * @throws if the command fails
   */
  run(index: number, ...command: readonly string[]): string {
    return runInside(this.names[index] ?? '', ...command)
  }

  /**
   * Makes a namespace the NAT router for these hosts. The router gets the address `<network>.254`
   * and masquerades the hosts' traffic. Its veth pair disappears when the namespace is deleted.
   */
  routeThrough(router: string): void {
    const veth = `${this.#bridge}r`
    ip('link', 'add', veth, 'type', 'veth', 'peer', 'name', 'inside', 'netns', router)
    ip('link', 'set', veth, 'master', this.#bridge, 'up')
    ip('-n', router, 'addr', 'add', `${this.#network}.254/24`, 'dev', 'inside')
    ip('-n', router, 'link', 'set', 'inside', 'up')
    runInside(router, 'sysctl', '-qw', 'net.ipv4.ip_forward=1')
    const hook = 'type nat hook postrouting priority srcnat'
    const chain = `chain out { ${hook}; oifname eth0 masquerade; }; `
    runInside(router, 'nft', `table ip translation { ${chain}}`)
  }

  /** Moves a host and the router to a switch of their own, which has no link to the others. */
  split(index: number): void {
    ip('link', 'add', `${this.#bridge}2`, 'up', 'type', 'bridge')
    this.#plugInto(`${this.#bridge}2`, index)
  }

  /** Undoes {@link split}. */
  merge(index: number): void {
    this.#plugInto(this.#bridge, index)
    ip('link', 'del', `${this.#bridge}2`)
  }

  #plugInto(bridge: string, index: number): void {
    for (const port of [`${this.names[index]}-0`, `${this.#bridge}r`])
      ip('link', 'set', port, 'master', bridge)
  }

  /** Disconnects or reconnects a host's link. */
  setLink(index: number, state: 'up' | 'down'): void {
    ip('link', 'set', `${this.names[index]}-0`, state)
  }

  /** Bytes that a host has received or sent. */
  bytes(index: number, direction: 'rx' | 'tx'): number {
    const text = this.run(index, 'ip', '-s', '-j', 'link', 'show', 'eth0')
    const [link] = JSON.parse(text) as readonly {
      readonly stats64: Readonly<Record<'rx' | 'tx', { readonly bytes: number }>>
    }[]
    if (link === undefined) throw new Error(`host ${index}: eth0 not found`)
    return link.stats64[direction].bytes
  }

  /** Limits the bandwidth of every host in both directions. Slow links get a longer queue. */
  limitBandwidth(megabits: number): void {
    const queue =
      megabits < 1 ? ['burst', '4kb', 'latency', '1s'] : ['burst', '64kb', 'latency', '100ms']
    const qdisc = ['root', 'tbf', 'rate', `${megabits * 1000}kbit`, ...queue]
    for (const [index, name] of this.names.entries()) {
      execFileSync('tc', ['qdisc', 'add', 'dev', `${name}-0`, ...qdisc])
      this.run(index, 'tc', 'qdisc', 'add', 'dev', 'eth0', ...qdisc)
    }
  }

  /**
   * Silently drops packets larger than `bytes` to and from a host. Call this before any connection
   * is opened.
   */
  limitMtu(index: number, bytes: number): void {
    ip('link', 'set', `${this.names[index]}-0`, 'mtu', String(bytes))
    // Disable GSO. Otherwise the kernel combines many packets into one GSO packet, whose size the
    // bridge does not check.
    for (const name of this.names) ip('-n', name, 'link', 'set', 'eth0', 'gso_max_segs', '1')
  }

  [Symbol.dispose](): void {
    removeHosts(this.names, this.#bridge)
  }
}

/** The hosts that daemons run on. They may be on different networks. */
type HostList = Pick<TestHosts, 'names' | 'addresses'>

/** One daemon on each of the first `size` hosts. */
export class HostSwarm extends TestSwarm {
  override readonly daemons: readonly Daemon[]

  /** Each entry of `settings` applies to the daemon with the same index. */
  constructor(
    hosts: HostList,
    size = hosts.names.length,
    settings: readonly DaemonSettings[] = [],
  ) {
    super(0, 0)
    this.daemons = hosts.names.slice(0, size).map((name, index) => {
      return new Daemon({
        name: `n${index + 1}`,
        directory: this.directory,
        listenAddress: `${hosts.addresses[index]}:2377`,
        wrapper: TestHosts.inside(name),
        ...settings[index],
      })
    })
  }

  /** Starts the daemons, forms a swarm and loads the image into the first node. */
  static async formed(
    hosts: HostList,
    size: number,
    {
      managers = size,
      initFlags,
    }: { readonly managers?: number; readonly initFlags?: readonly string[] } = {},
  ): Promise<HostSwarm> {
    await using cleanup = new AsyncDisposableStack()
    const swarm = cleanup.use(new HostSwarm(hosts, size))
    await swarm.start()
    await swarm.form(managers, initFlags)
    await swarm.loadImage(swarm.node(0))
    cleanup.move()
    return swarm
  }
}

/**
 * Runs a command in a namespace and returns its output.
 * @throws if the command fails
 */
export function runInside(namespace: string, ...command: readonly string[]): string {
  const [file = '', ...args] = [...TestHosts.inside(namespace), ...command]
  return execFileSync(file, args, {
    env: TOOL_ENVIRONMENT,
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'pipe'],
  })
}

/** Removes the hosts of processes that no longer exist. */
function removeAbandoned(prefix: string): void {
  const names = existsSync(NETNS_DIRECTORY) ? readdirSync(NETNS_DIRECTORY) : []
  const hostsByOwner = Map.groupBy(names, (name) => parseOwner(prefix, name))
  for (const [owner, hosts] of hostsByOwner) {
    if (owner === '' || existsSync(`/proc/${Number.parseInt(owner, 36)}`)) continue
    removeHosts(hosts, `${prefix}${owner}br`)
  }
}

/**
 * Extracts the owner's process ID, in base 36, from a host name. Returns '' if the name lacks the
 * prefix.
 */
function parseOwner(prefix: string, name: string): string {
  if (!name.startsWith(prefix)) return ''
  return /^([0-9a-z]+)-\d+$/.exec(name.slice(prefix.length))?.[1] ?? ''
}

function removeHosts(names: readonly string[], bridge: string): void {
  for (const name of names) {
    tryIp('netns', 'del', name)
    tryIp('link', 'del', `${name}-0`)
  }
  for (const name of [bridge, `${bridge}2`]) tryIp('link', 'del', name)
}

function ip(...args: readonly string[]): void {
  execFileSync('ip', args, { env: TOOL_ENVIRONMENT, stdio: ['ignore', 'ignore', 'pipe'] })
}

function nft(script: string): void {
  execFileSync('nft', [script], { env: TOOL_ENVIRONMENT, stdio: ['ignore', 'ignore', 'pipe'] })
}

function tryIp(...args: readonly string[]): void {
  try {
    ip(...args)
  } catch {
    // Nothing to remove.
  }
}
