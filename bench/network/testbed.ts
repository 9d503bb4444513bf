/**
 * The network that requests travel through: a client, a forwarding node and three backends, each in
 * its own network namespace. One server process listens in all three backend namespaces. The port
 * range is widened and TIME_WAIT is shortened, because otherwise every run with new connections
 * after the first would measure the kernel's search for a free port.
 */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { loadNative, type Native } from '../../src/host/addon.ts'
import type { VirtualServer } from '../../src/network/interfaces.ts'
import { makeKernelTopology } from '../../src/network/testing/kernel-topology.ts'
import type { KernelTopology } from '../../src/network/testing/kernel-topology.ts'
import { DAEMON_OPTIONS } from './daemon-options.ts'
import type { ProxyConfig, ProxyState } from './proxy.ts'

const BACKENDS = 3
/** The port that the backends listen on. */
export const TARGET_PORT = 8_080

const CLIENT_SETTINGS = [
  'net/ipv4/ip_local_port_range=1024 65535',
  'net/ipv4/tcp_max_tw_buckets=64',
  'net/ipv4/tcp_fin_timeout=1',
]
/** The conntrack settings exist only where connections are tracked, and are skipped elsewhere. */
const NODE_SETTINGS = [
  ...CLIENT_SETTINGS,
  'net/netfilter/nf_conntrack_tcp_timeout_time_wait=1',
  'net/netfilter/nf_conntrack_tcp_timeout_close=1',
]

/** The namespaces and the backend server that runs in them. */
export interface Testbed {
  readonly native: Native
  readonly topology: KernelTopology
  /** Returns the number of connections that each backend has accepted. */
  readonly accepted: () => Promise<readonly number[]>
  readonly remove: () => Promise<void>
}

/** Compiles the backend server, creates the namespaces and starts the server. */
export async function createTestbed(): Promise<Testbed> {
  const load = loadNative()
  if (load.type === 'absent') throw new Error(load.reason)
  const folder = mkdtempSync(join(tmpdir(), 'skein-bench-network-'))
  const program = join(folder, 'backend')
  execFileSync('cc', ['-O2', '-o', program, join(import.meta.dirname, 'backend.c')])
  const topology = await makeKernelTopology(load.native, BACKENDS)
  const backendNamespaces = Array.from({ length: BACKENDS }, (_unused, index) =>
    join(dirname(topology.netns), `task${index}`),
  )
  for (const netns of [topology.clientNetns, ...backendNamespaces])
    applySysctls(netns, CLIENT_SETTINGS)
  applySysctls(topology.netns, NODE_SETTINGS)
  const backend = start(
    [program, String(TARGET_PORT), ...backendNamespaces],
    ['ignore', 'pipe', 'inherit'],
  )
  const { stdout } = backend
  if (stdout === null) throw new Error('backend: stdout is not a pipe')
  const lines = createInterface({ input: stdout })[Symbol.asyncIterator]()
  const nextLine = async (): Promise<readonly number[]> =>
    String((await lines.next()).value)
      .trim()
      .split(' ')
      .map(Number)
  if ((await nextLine()).length !== BACKENDS) throw new Error('backend: failed to start')
  return {
    native: load.native,
    topology,
    accepted: () => {
      backend.kill('SIGUSR1')
      return nextLine()
    },
    async remove() {
      await stop(backend)
      await topology.remove()
      rmSync(folder, { recursive: true })
    },
  }
}

/** Builds a virtual server that publishes `port` on the node and balances across all backends. */
export function publishedPort(port: number): VirtualServer {
  const backends = Array.from({ length: BACKENDS }, (_unused, index) => ({
    taskId: `task${index}`,
    nodeId: 'node',
    local: true,
    address: `10.32.${index}.2`,
    port: TARGET_PORT,
    weight: 1,
  }))
  return { id: `service/tcp/${port}`, protocol: 'tcp', address: '0.0.0.0', port, backends }
}

/** The userspace balancer in the node's namespace. */
export class Proxy {
  readonly process: ChildProcess

  private constructor(child: ChildProcess) {
    this.process = child
  }

  static async start(topology: KernelTopology, config: ProxyConfig): Promise<Proxy> {
    const program = join(import.meta.dirname, 'proxy.ts')
    const { PROXY_OPTIONS: extra = '' } = process.env
    const options = [...DAEMON_OPTIONS, ...extra.split(' ').filter((option) => option !== '')]
    const argv = [process.execPath, ...options, program, JSON.stringify(config)]
    const child = startIn(topology.netns, argv)
    await once(child, 'message')
    return new Proxy(child)
  }

  async state(): Promise<ProxyState> {
    const reply = once(this.process, 'message')
    this.process.send('state')
    const [state] = (await reply) as [ProxyState]
    return state
  }

  /** Stops the proxy by closing its IPC channel, and waits for it to exit. */
  async stop(): Promise<void> {
    const exited = once(this.process, 'exit')
    this.process.disconnect()
    await exited
  }
}

/** Starts a program in a namespace, with a raised open-file limit and an IPC channel. */
export function startIn(netns: string, argv: readonly string[]): ChildProcess {
  return start(['nsenter', `--net=${netns}`, ...argv], ['ignore', 'inherit', 'inherit', 'ipc'])
}

/** Kills a child process and waits for it to exit. */
export async function stop(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return
  const exited = once(child, 'exit')
  child.kill('SIGKILL')
  await exited
}

function start(
  argv: readonly string[],
  stdio: ('ignore' | 'pipe' | 'inherit' | 'ipc')[],
): ChildProcess {
  // Raise the open-file limit to its maximum.
  return spawn('sh', ['-c', 'ulimit -n "$(ulimit -Hn)" && exec "$@"', 'sh', ...argv], { stdio })
}

function applySysctls(netns: string, settings: readonly string[]): void {
  const commands = settings.map((setting) => {
    const [file = '', value = ''] = setting.split('=')
    return `[ ! -e /proc/sys/${file} ] || echo '${value}' > /proc/sys/${file}`
  })
  execFileSync('nsenter', [`--net=${netns}`, 'sh', '-c', commands.join('\n')])
}
