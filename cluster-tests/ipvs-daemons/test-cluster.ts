/**
 * Three hosts with daemons and an external client in a guest kernel, set up once for all cases. It
 * calls the API directly, because starting the CLI is slow under emulation.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join as joinPath } from 'node:path'
import { api, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE, type TaskJson } from '../harness/swarm.ts'

/** Published on every host, for TCP and UDP. */
export const PORT = 8_079
/** The target of the published UDP port. */
export const UDP_TARGET_PORT = 5_353
/** Index of the client's namespace, which is not part of the swarm. */
export const CLIENT = 3
export const HOSTS = 3
export const RUNNING_TIMEOUT_MS = 60_000

/**
 * Restarting a daemon takes minutes under emulation, and its node must not be marked down in that
 * time.
 */
const HEARTBEAT_PERIOD_NS = 600_000_000_000

/**
 * CGI scripts that every container serves. `who` prints the client's address and the host name;
 * `ticks` streams forever.
 */
const SCRIPTS = {
  who: '#!/bin/sh\necho; echo $REMOTE_ADDR $(hostname)\n',
  ticks: '#!/bin/sh\necho; while echo tick; do sleep 0.5; done\n',
} as const
/**
 * After SIGTERM the server keeps running for a while, like one that shuts down gracefully, because
 * in-flight connections arrive slowly under emulation.
 */
const SERVER_COMMAND = "httpd -p 80 -h /www; trap 'sleep 5; exit 0' TERM; sleep 1000000 & wait"

/** The swarm, its hosts and the client. */
export class TestCluster {
  readonly hosts = new TestHosts('skt-i', '172.31.78', HOSTS + 1)
  readonly swarm = new HostSwarm(this.hosts, HOSTS)
  /** The document root that the containers serve. */
  readonly #www = joinPath(this.swarm.directory, 'www')

  /** Starts a manager and its workers, and loads the image. */
  static async start(): Promise<TestCluster> {
    const cluster = new TestCluster()
    const { swarm } = cluster
    cluster.#writeScripts()
    progress('hosts')
    await swarm.start()
    progress('daemons')
    const first = swarm.node(0)
    await api(first.socket, 'POST', '/swarm/init', {
      ListenAddr: first.options.listenAddress,
      Spec: { Dispatcher: { HeartbeatPeriod: HEARTBEAT_PERIOD_NS } },
    })
    const { JoinTokens } = (await api(first.socket, 'GET', '/swarm')) as {
      readonly JoinTokens: { readonly Worker: string }
    }
    const workers = swarm.daemons.slice(1)
    await Promise.all(workers.map((daemon) => join(daemon, first, JoinTokens.Worker)))
    await swarm.untilReady(first, HOSTS)
    progress('swarm')
    await swarm.loadImage(first)
    progress('image')
    return cluster
  }

  get client(): string {
    return this.hosts.names[CLIENT] ?? ''
  }

  /** Returns the URL of a script on a host's published port. */
  published(host: number, script = 'who'): string {
    return `http://${this.hosts.addresses[host]}:${PORT}/cgi-bin/${script}`
  }

  /** Like {@link published}, but uses the host's IPv6 address. */
  published6(host: number, script = 'who'): string {
    return `http://[${this.hosts.addresses6[host]}]:${PORT}/cgi-bin/${script}`
  }

  /** Creates a service that runs {@link SERVER_COMMAND}. `port` is published for both TCP and UDP. */
  async createService(
    name: string,
    options: { readonly network: string; readonly replicas: number; readonly port?: number },
  ): Promise<void> {
    const { network, replicas, port } = options
    const published = { PublishedPort: port, PublishMode: 'ingress' }
    const ports = [
      { ...published, Protocol: 'tcp', TargetPort: 80 },
      { ...published, Protocol: 'udp', TargetPort: UDP_TARGET_PORT },
    ]
    await api(this.swarm.node(0).socket, 'POST', '/services/create', {
      Name: name,
      TaskTemplate: {
        ContainerSpec: {
          Image: IMAGE,
          Command: ['sh', '-c', SERVER_COMMAND],
          Mounts: [{ Type: 'bind', Source: this.#www, Target: '/www', ReadOnly: true }],
          StopGracePeriod: 20_000_000_000,
        },
        Networks: [{ Target: network }],
      },
      Mode: { Replicated: { Replicas: replicas } },
      EndpointSpec: { Ports: port === undefined ? [] : ports },
    })
  }

  /** Updates a service or node by merging the result of `change` into its spec. */
  async update(path: string, change: (spec: Spec) => object): Promise<void> {
    const { socket } = this.swarm.node(0)
    const current = (await api(socket, 'GET', path)) as {
      readonly Version: { readonly Index: number }
      readonly Spec: Spec
    }
    const spec = { ...current.Spec, ...change(current.Spec) }
    await api(socket, 'POST', `${path}/update?version=${current.Version.Index}`, spec)
  }

  /** Sets the desired number of replicas. */
  async scale(name: string, replicas: number): Promise<void> {
    await this.update(`/services/${name}`, () => ({ Mode: { Replicated: { Replicas: replicas } } }))
  }

  /** The running tasks of a service. */
  async tasksOf(service: string): Promise<TaskJson[]> {
    const filters = encodeURIComponent(JSON.stringify({ service: { [service]: true } }))
    const { socket } = this.swarm.node(0)
    const tasks = (await api(socket, 'GET', `/tasks?filters=${filters}`)) as TaskJson[]
    return tasks.filter(
      (task) => task.Status.State === 'running' && task.DesiredState === 'running',
    )
  }

  /** Returns the load balancer driver that a host's daemon reports. */
  async driverOf(host: number): Promise<string> {
    const info = (await api(this.swarm.node(host).socket, 'GET', '/info')) as {
      readonly DriverStatus: readonly (readonly [string, string])[]
    }
    return info.DriverStatus.find(([name]) => /balancer/i.test(name))?.[1] ?? ''
  }

  #writeScripts(): void {
    const folder = joinPath(this.#www, 'cgi-bin')
    mkdirSync(folder, { recursive: true })
    for (const [name, text] of Object.entries(SCRIPTS)) {
      writeFileSync(joinPath(folder, name), text, { mode: 0o755 })
    }
  }

  /** Dumps a host's kernel state and daemon log, for diagnosing a failed case. */
  dumpState(host: number): string {
    const script =
      'ipvsadm -Ln --stats; ip -br a; ip r; ip rule; ip -6 r; ip -6 rule; nft list ruleset'
    return `${this.hosts.run(host, 'sh', '-c', script)}\n${this.swarm.node(host).log().slice(-6_000)}`
  }
}

/** A spec as the API returns it. */
type Spec = Readonly<Record<string, unknown>>

/**
 * Joins the swarm as a worker. Retries on timeouts, which can occur because the daemons compete for
 * the same processors as they start.
 */
async function join(daemon: Daemon, first: Daemon, token: string): Promise<void> {
  const body = {
    ListenAddr: daemon.options.listenAddress,
    RemoteAddrs: [first.options.listenAddress],
    JoinToken: token,
  }
  await until(`${daemon.options.name} to be a member`, async () => {
    const info = (await api(daemon.socket, 'GET', '/info')) as {
      readonly Swarm: { readonly LocalNodeState: string }
    }
    const state = info.Swarm.LocalNodeState
    if (state === 'inactive') await api(daemon.socket, 'POST', '/swarm/join', body)
    return state === 'active'
  })
}

/** Logs a step, to help debug a guest that never finishes. */
export function progress(step: string): void {
  process.stderr.write(`${Math.round(performance.now())} ms: ${step}\n`)
}
