/** The clusters being compared, called sides. Each has three durable servers on loopback. */
import { execFileSync, spawn, spawnSync, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DAEMON_OPTIONS } from '../network/daemon-options.ts'
import type { ServerSettings } from './kv-server.ts'
import type { Target } from './load.ts'

const SERVERS = 3
const ETCD = process.env['ETCD'] ?? 'etcd'
const serverProgram = new URL('kv-server.ts', import.meta.url).pathname

/** The daemon's limit, which `./skein` sets. */
const NODE_ENVIRONMENT = { MALLOC_ARENA_MAX: '2' }

/** The first side is the baseline for the others. */
export const SIDES = ['etcd', 'mesh', 'tcp'] as const
export type SideName = (typeof SIDES)[number]

/** Returns the version of the etcd that is measured: `$ETCD`, or the one on the `PATH`. */
export function etcdVersion(): string {
  const [line = ''] = execFileSync(ETCD, ['--version'], { encoding: 'utf8' }).split('\n')
  return line.replace('etcd Version: ', '')
}

/** Options for the raft-ts servers. */
interface SideOptions {
  readonly fsyncMs: number
  readonly snapshotThreshold: number
  /** Whether raft-ts servers count their durable writes (`logWrites` in their status). */
  readonly countWrites?: boolean
  /** Directory for CPU profiles. If undefined, the servers are not profiled. */
  readonly profile?: string | undefined
}

/** One cluster under test. */
export class Side implements AsyncDisposable {
  readonly name: SideName
  readonly target: Target
  /** Contains all of the servers' files. */
  readonly directory: string
  readonly #peerPorts: readonly number[]
  readonly #options: SideOptions
  readonly #processes: ChildProcess[] = []

  static async start(name: SideName, options: SideOptions): Promise<Side> {
    const ports = await freePorts(2 * SERVERS)
    const side = new Side(name, ports, options)
    if (name !== 'etcd') warmCompileCache(side.#compileCacheDirectory())
    await Promise.all(Array.from({ length: SERVERS }, (_, n) => side.startServer(n, true)))
    return side
  }

  private constructor(name: SideName, ports: readonly number[], options: SideOptions) {
    this.name = name
    this.#options = options
    this.#peerPorts = ports.slice(0, SERVERS)
    this.target = { protocol: name === 'etcd' ? 'etcd' : 'kv', ports: ports.slice(SERVERS) }
    this.directory = mkdtempSync(join(tmpdir(), `bench-raft-${name}-`))
  }

  /** PIDs, by server index. */
  get pids(): readonly number[] {
    return this.#processes.map(({ pid = 0 }) => pid)
  }

  /** Starts or restarts server `n`. */
  async startServer(n: number, isFirstStart: boolean): Promise<void> {
    const directory = join(this.directory, String(n))
    mkdirSync(directory, { recursive: true })
    const log = openSync(join(directory, 'output'), 'a')
    const [program, ...args] =
      this.name === 'etcd'
        ? this.#etcdCommand(n, directory)
        : this.#kvCommand(n, directory, isFirstStart)
    const env = environment(this.#compileCacheDirectory())
    const child = spawn(program ?? '', args, { stdio: ['ignore', log, log], env })
    this.#processes[n] = child
    child.on('exit', (code) => {
      if (code === 1) process.stderr.write(readFileSync(join(directory, 'output'), 'utf8'))
    })
  }

  /** Waits for server `n` to exit. */
  async waitForExit(n: number): Promise<void> {
    const child = this.#processes[n]
    if (child !== undefined && child.exitCode === null && child.signalCode === null) {
      await once(child, 'exit')
    }
  }

  /** Returns the resident memory of each server in MiB. */
  memory(): readonly number[] {
    return this.pids.map((pid) => {
      const text = readFileSync(`/proc/${pid}/status`, 'utf8')
      return Number(/^VmRSS:\s+(\d+) kB/m.exec(text)?.[1] ?? 0) / 1024
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const child of this.#processes) child.kill('SIGTERM')
    await Promise.all(this.#processes.map((_, n) => this.waitForExit(n)))
    rmSync(this.directory, { recursive: true, force: true })
  }

  #compileCacheDirectory(): string {
    return join(this.directory, 'compiled')
  }

  #kvCommand(number: number, directory: string, bootstrap: boolean): readonly string[] {
    const { fsyncMs, snapshotThreshold, countWrites = false, profile } = this.#options
    const settings: ServerSettings = {
      number,
      peerPorts: this.#peerPorts,
      clientPort: this.target.ports[number] ?? 0,
      directory,
      transport: this.name === 'mesh' ? 'mesh' : 'tcp',
      log: this.name === 'mesh' ? 'level' : 'file',
      fsyncMs,
      snapshotThreshold,
      countWrites,
      bootstrap,
    }
    const flags =
      profile === undefined
        ? []
        : [
            '--cpu-prof',
            `--cpu-prof-dir=${profile}`,
            `--cpu-prof-name=${this.name}-${number}.cpuprofile`,
          ]
    return [process.execPath, ...DAEMON_OPTIONS, ...flags, serverProgram, JSON.stringify(settings)]
  }

  /**
   * Returns a command prefix that delays etcd's syncs with strace. `-D` detaches the tracer, so
   * etcd keeps the spawned PID.
   */
  #syncDelayPrefix(): readonly string[] {
    const { fsyncMs } = this.#options
    if (fsyncMs === 0) return []
    const calls = 'fsync,fdatasync'
    return [
      ...['strace', '-D', '-f', '--seccomp-bpf', '-qq', '-o', '/dev/null'],
      ...['-e', `trace=${calls}`, '-e', `inject=${calls}:delay_exit=${fsyncMs}ms`],
    ]
  }

  #etcdCommand(n: number, directory: string): readonly string[] {
    const peer = (index: number): string => `http://127.0.0.1:${this.#peerPorts[index]}`
    const client = `http://127.0.0.1:${this.target.ports[n]}`
    const cluster = this.#peerPorts.map((_, index) => `server${index}=${peer(index)}`).join()
    return [
      ...this.#syncDelayPrefix(),
      ETCD,
      ...['--name', `server${n}`, '--data-dir', join(directory, 'data')],
      ...['--listen-client-urls', client, '--advertise-client-urls', client],
      ...['--listen-peer-urls', peer(n), '--initial-advertise-peer-urls', peer(n)],
      ...['--initial-cluster', cluster, '--initial-cluster-state', 'new'],
      ...['--initial-cluster-token', 'bench', '--log-level', 'error', '--logger', 'zap'],
    ]
  }
}

/**
 * Returns the servers' environment. It enables the compile cache, so that the servers do not load
 * the TypeScript compiler.
 */
function environment(cacheDirectory: string): NodeJS.ProcessEnv {
  return { ...process.env, ...NODE_ENVIRONMENT, NODE_COMPILE_CACHE: cacheDirectory }
}

function warmCompileCache(directory: string): void {
  const args = [...DAEMON_OPTIONS, serverProgram]
  const { status } = spawnSync(process.execPath, args, { env: environment(directory) })
  if (status !== 0)
    throw new Error(`${serverProgram}: warming the compile cache failed with exit code ${status}`)
}

async function freePorts(count: number): Promise<readonly number[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'))
  await Promise.all(servers.map((server) => once(server, 'listening')))
  const ports = servers.map((server) => {
    const address = server.address()
    return typeof address === 'object' ? (address?.port ?? 0) : 0
  })
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))))
  return ports
}
