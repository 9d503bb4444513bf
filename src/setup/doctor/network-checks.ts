/** Checks of the network: ports, MTU, forwarding, other firewalls and kernel load balancing. */
import { createSocket } from 'node:dgram'
import { constants } from 'node:fs'
import { access, readFile } from 'node:fs/promises'
import { createServer, type Server } from 'node:net'
import { networkInterfaces } from 'node:os'
import { kernelNames } from '../../host/kernel-names.ts'
import { loadNative } from '../../host/addon.ts'
import { chooseDriver, probeCapabilities } from '../../network/plane/capabilities.ts'
import { join } from 'node:path'
import { fail, pass, warn, type Check, type Finding } from './finding.ts'
import { HOST_PATHS, type HostPaths } from './host-checks.ts'
import { HostRules } from '../../network/host-firewall/host-rules.ts'
import { legacyPrograms } from '../../network/host-firewall/legacy-filter.ts'
import { NetlinkSocket } from '../../network/netlink/socket.ts'

const CHECK = 'host firewall'

/** Stands for a container's address, which depends on the node's subnet. */
const EXAMPLE_ADDRESS = '10.32.0.2'

interface FirewallPaths {
  readonly proc: string
  /** Path of a network namespace. Defaults to this process's namespace. */
  readonly netns?: string
}

interface SwarmMember {
  /** Empty outside a swarm. */
  readonly nodeId: string
  readonly meshPort: number
  readonly tunnelPort: number
}

/** Default UDP port of the overlay's tunnels. */
const OVERLAY_PORT = 4_789

/** Smallest uplink MTU that carries a minimum-MTU IPv6 packet over the overlay unfragmented. */
const UPLINK_MTU_MIN = 1_350

/** The settings of the daemon that is running on this machine. */
export interface RunningDaemon {
  /** Empty outside a swarm. */
  readonly nodeId: string
  readonly meshPorts: readonly number[]
  readonly dataPathPort: number
}

export interface NetworkOptions {
  /** The mesh's listen address, as `host:port`. */
  readonly listenAddress: string
  readonly daemon?: RunningDaemon | undefined
}

export function networkChecks(
  options: NetworkOptions,
  paths: FirewallPaths = HOST_PATHS,
): readonly Check[] {
  const { listenAddress, daemon } = options
  const ports = {
    meshPort: Number(listenAddress.slice(listenAddress.lastIndexOf(':') + 1)),
    tunnelPort: daemon?.dataPathPort ?? OVERLAY_PORT,
  }
  return [
    { name: 'mesh port', run: () => checkMeshPort(options, ports.meshPort) },
    { name: 'overlay port', run: () => checkOverlayPort(ports.tunnelPort, daemon) },
    { name: 'MTU', run: () => checkMtu() },
    { name: 'bridge filter', run: () => checkBridgeFilter() },
    {
      name: 'host firewall',
      run: () => checkHostFirewall(paths, { ...ports, nodeId: daemon?.nodeId ?? '' }),
    },
    { name: SETTINGS_CHECK, run: () => checkSettings(paths) },
    { name: 'kernel balancing', run: () => checkKernel() },
  ]
}

/** Returns one finding for each prerequisite of kernel load balancing, plus a summary. */
async function checkKernel(): Promise<readonly Finding[]> {
  const capabilities = await probeCapabilities(loadNative())
  const { driver, reason, advice: fallbackAdvice } = chooseDriver(capabilities)
  const advice: Partial<Record<keyof typeof capabilities, string>> = {
    vxlan: 'enable the vxlan kernel module; without it, containers cannot reach other nodes',
    ipvs: 'enable the ip_vs kernel module; without it, nftables is used instead',
    portGuard:
      'enable nf_tables_bridge in the kernel; without it, a task with raw sockets can impersonate others',
    encryption:
      'enable the tun kernel module and, in a container, pass in /dev/net/tun; without it, ' +
      'tasks on encrypted networks cannot run on this node',
    macvlan: 'enable the macvlan kernel module to use macvlan networks',
    ipvlan: 'enable the ipvlan kernel module to use ipvlan networks',
  }
  const names = [
    ...(['addon', 'nftables', 'balancer', 'vxlan', 'ipvs', 'portGuard', 'encryption'] as const),
    ...(['macvlan', 'ipvlan'] as const),
  ]
  // Few services need these networks, and one balancer is enough.
  const optional = [
    'macvlan',
    'ipvlan',
    ...(fallbackAdvice === undefined ? ['balancer', 'ipvs'] : []),
  ]
  const findings = names.map((name) => {
    const { isAvailable, text, advice: remedy = advice[name] ?? '' } = capabilities[name]
    const check = CHECK_NAMES.get(name) ?? name
    if (isAvailable) return pass(check, text)
    return optional.includes(name)
      ? pass(check, `${text} (optional); ${remedy}`)
      : warn(check, text, remedy)
  })
  const summary = `${driver} (${reason})`
  const overall =
    fallbackAdvice === undefined
      ? pass(KERNEL_CHECK, summary)
      : warn(KERNEL_CHECK, summary, fallbackAdvice)
  return [...findings, overall]
}

const CHECK_NAMES: ReadonlyMap<string, string> = new Map([
  ['balancer', 'nftables balancer'],
  ['portGuard', 'guard of tasks'],
  ['encryption', 'encrypted networks'],
])
const KERNEL_CHECK = 'kernel balancing'
const SETTINGS_CHECK = 'kernel settings'
/**
 * Minimum size of the connection tracking table. A busy service has tens of thousands of entries.
 */
const CONNECTIONS_MIN = 65_536

async function checkMeshPort(
  { listenAddress, daemon }: NetworkOptions,
  port: number,
): Promise<Finding> {
  const check = 'mesh port'
  const host = listenAddress.slice(0, listenAddress.lastIndexOf(':')).replaceAll(/[[\]]/g, '')
  const errorCode = await tryListen(createServer(), { host, port })
  if (errorCode === undefined) return pass(check, `${listenAddress} is free`)
  if (errorCode === 'EADDRINUSE') {
    if (daemon?.meshPorts.includes(port) === true)
      return pass(check, `port ${port} is in use by this node`)
    const advice = 'stop the program that uses it, or choose another --listen-addr'
    return warn(check, `${listenAddress} is in use`, advice)
  }
  return fail(
    check,
    `${listenAddress}: ${errorCode}`,
    'set --listen-addr to one of the addresses of this host',
  )
}

function tryListen(
  server: Server,
  address: { readonly host: string; readonly port: number },
): Promise<string | undefined> {
  return new Promise((resolve) => {
    server.once('error', (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message))
    server.listen(address, () => server.close(() => resolve(undefined)))
  })
}

function checkOverlayPort(port: number, daemon: RunningDaemon | undefined): Promise<Finding> {
  const check = 'overlay port'
  const { nodeId = '' } = daemon ?? {}
  if (nodeId !== '' && kernelNames(nodeId).vxlan in networkInterfaces()) {
    return Promise.resolve(pass(check, `UDP port ${port} is in use by this node`))
  }
  return new Promise((resolve) => {
    const socket = createSocket('udp4')
    socket.once('error', (error: NodeJS.ErrnoException) => {
      const message = `UDP port ${port}: ${error.code ?? error.message}`
      const advice =
        'if another overlay (Docker, Flannel) uses it, create the swarm with another --data-path-port'
      resolve(warn(check, message, advice))
    })
    socket.bind(port, () => {
      socket.close(() => resolve(pass(check, `UDP port ${port} is free`)))
    })
  })
}

async function checkMtu(): Promise<Finding> {
  const routes = await readFile('/proc/net/route', 'utf8')
  const uplinks = routes
    .split('\n')
    .map((row) => row.split('\t'))
    .filter(([, destination, , , , , , mask]) => destination === '00000000' && mask === '00000000')
    .map(([device = '']) => device)
  const [uplink] = uplinks
  if (uplink === undefined) {
    return pass('MTU', 'not checked, because the node has no default route')
  }
  const mtu = Number(await readFile(`/sys/class/net/${uplink}/mtu`, 'utf8'))
  if (mtu >= UPLINK_MTU_MIN) return pass('MTU', `${mtu} on ${uplink}`)
  return warn('MTU', `${mtu} on ${uplink}`, `use at least ${UPLINK_MTU_MIN} to avoid fragmentation`)
}

/**
 * Checks the sysctls that a node changes or relies on. The data plane needs a writable `/proc/sys`.
 */
async function checkSettings({ proc }: Pick<HostPaths, 'proc'>): Promise<Finding> {
  const forwarding = join(proc, 'sys/net/ipv4/ip_forward')
  const isRoot = process.getuid?.() === 0
  const isWritable = await access(forwarding, constants.W_OK).then(
    () => true,
    () => false,
  )
  if (isRoot && !isWritable) {
    const advice = 'mount /proc/sys read-write; otherwise containers have no network'
    return fail(SETTINGS_CHECK, `${forwarding} is not writable`, advice)
  }
  const conntrackMax = Number(await readOptional(join(proc, 'sys/net/netfilter/nf_conntrack_max')))
  if (conntrackMax > 0 && conntrackMax < CONNECTIONS_MIN) {
    const advice = `raise the limit: sysctl net.netfilter.nf_conntrack_max=${CONNECTIONS_MIN}`
    return warn(
      SETTINGS_CHECK,
      `the kernel tracks at most ${conntrackMax} connections and drops any beyond that`,
      advice,
    )
  }
  const forwards = (await readOptional(forwarding))?.trim() === '1'
  const filter = (await readOptional(join(proc, 'sys/net/ipv4/conf/all/rp_filter')))?.trim()
  const details = [
    forwards ? 'packet forwarding is on' : 'packet forwarding is off (Skein will enable it)',
    `reverse path filter is ${filter ?? 'unknown'}`,
    conntrackMax > 0
      ? `tracks up to ${conntrackMax} connections`
      : 'connection tracking not loaded yet',
  ]
  return pass(SETTINGS_CHECK, details.join(', '))
}

/** Returns the file's contents, or undefined if it is missing or unreadable. */
async function readOptional(path: string): Promise<string | undefined> {
  return readFile(path, 'utf8').catch(() => undefined)
}

async function checkBridgeFilter(): Promise<Finding> {
  const isOn = (await readOptional('/proc/sys/net/bridge/bridge-nf-call-iptables'))?.trim() === '1'
  return pass('bridge filter', `bridged packets ${isOn ? 'pass' : 'bypass'} the IP firewall`)
}

/**
 * Checks for host firewall rules that would block the traffic of containers or other nodes.
 *
 * Returns one finding for each kind of blocked traffic. @throws NetlinkError, SwarmError
 */
async function checkHostFirewall(
  { proc, netns }: FirewallPaths,
  { nodeId, meshPort, tunnelPort }: SwarmMember,
): Promise<readonly Finding[]> {
  const load = loadNative()
  if (load.type === 'absent') {
    const advice = 'check the rules manually with nft list ruleset'
    return [warn(CHECK, `could not check: ${load.reason}`, advice)]
  }
  await using socket = await NetlinkSocket.open(load.native, { protocol: 'netfilter', netns })
  const rules = await HostRules.read({ socket, netns }, proc)
  const { bridge: name, vxlan: tunnel } = kernelNames(nodeId)
  const bridge = {
    kind: 'overlay',
    name,
    tunnel,
    address: EXAMPLE_ADDRESS,
    hasIpv6: true,
    usesInput: true,
  } as const
  const ports = [
    { protocol: 'tcp', port: meshPort },
    { protocol: 'udp', port: tunnelPort },
  ] as const
  // Until the node is in a swarm, the daemon has not exempted its devices from Docker's policy.
  const containers = nodeId === '' ? rules.withoutDockerPolicy() : rules
  const blocked = [...containers.blockedContainers([bridge]), ...rules.blockedPorts(ports, 'node')]
  const findings = blocked.map(({ message, advice }) => warn(CHECK, message, advice))
  if (!rules.hasLegacy && (await legacyPrograms(proc)).length > 0) {
    const advice =
      'run iptables-legacy -S and check that FORWARD and INPUT accept interfaces sk+ and sv+'
    findings.push(warn(CHECK, 'iptables-legacy has rules that the doctor cannot check', advice))
  }
  return findings.length > 0 ? findings : [pass(CHECK, 'nothing blocks containers or other nodes')]
}
