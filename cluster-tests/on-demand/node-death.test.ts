/**
 * Kills a host while the kernel data plane is under load. There are three simulated hosts, and
 * external clients send requests to the two survivors until the lost replica has been replaced. One
 * kind of client times out after three seconds, as many real clients do, and the other after eight.
 *
 * The test logs a timeline in milliseconds since the link was cut. For each failed request it logs
 * the start time, the duration, and where the host's kernel sent it.
 */
import type { ExecutionContext } from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { systemClock } from '../../src/base/clock.ts'
import { at } from '../../src/base/assert.ts'
import {
  decodeConnection,
  dumpConnections,
  isAnswered,
  type Connection,
} from '../../src/network/netlink/netfilter/conntrack.ts'
import { loadNative } from '../../src/host/addon.ts'
import { NetlinkSocket } from '../../src/network/netlink/socket.ts'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { describeFailure, nowMs, type LoadReport, type LoadRequest } from '../harness/load.ts'
import { startLoad, type LoadProcess } from '../harness/load-process.ts'
import { IMAGE, type TaskJson } from '../harness/swarm.ts'
import { nodeIdOf } from '../harness/web.ts'

const PORT = 8079
const CLIENT = 3
const DEAD_HOST = 2
const TARGET_HOSTS = [0, 1]
const REPLICAS = 3
/** A connection that starts later than this after the failure must reach a live replica. */
const FAILOVER_MS_MAX = 2_000
const SHORT_TIMEOUT_CLIENT = { name: 'short timeout', timeoutMs: 3_000 } as const
/** The SYN is retransmitted after 1, 3 and 7 s, or every second on newer kernels. */
const LONG_TIMEOUT_CLIENT = { name: 'long timeout', timeoutMs: 8_000 } as const
const CLIENT_KINDS = [SHORT_TIMEOUT_CLIENT, LONG_TIMEOUT_CLIENT]
const CLIENTS = 3
const PAUSE_MS = 40
/** How long the load continues after the replacement task has started. */
const TRAILING_LOAD_MS = 4_000
const POLL_INTERVAL_MS = 500
/** On a busy machine, packets in flight can still arrive this long after the link is cut. */
const IN_FLIGHT_MS = 100

const kernelTest = testRequiring('namespaces', 'nftables').serial

/** A group of clients of one kind that send requests to one host. */
interface ClientGroup {
  readonly host: number
  readonly kind: (typeof CLIENT_KINDS)[number]
  readonly load: LoadProcess
}

interface Report extends LoadReport {
  readonly host: number
  readonly kind: (typeof CLIENT_KINDS)[number]
}

kernelTest('a dead host receives new connections for at most two seconds', async (t) => {
  using hosts = new TestHosts('skt-k', '172.31.79', CLIENT + 1)
  await using swarm = await HostSwarm.formed(hosts, CLIENT)
  const first = swarm.node(0)
  const create = ['service', 'create', '--detach', '--restart-delay', '0s', '--name', 'web']
  await skeinOk(
    first,
    ...[...create, '--publish', `${PORT}:80`, '--replicas', String(REPLICAS), IMAGE],
  )
  const before = await swarm.untilRunning(first, REPLICAS, 60_000)
  const deadId = await nodeIdOf(swarm.node(DEAD_HOST))
  t.is(before.filter((task) => task.NodeID === deadId).length, 1)
  await untilAllRespond(hosts)

  const clients = startClients(hosts)
  await Promise.all(clients.map(({ load }) => load.started))
  await pause(1_000)
  hosts.setLink(DEAD_HOST, 'down')
  const deathMs = nowMs()
  const timeline = new Timeline(deathMs)
  const tracker = new ConnectionTracker(hosts)
  await untilReplaced(swarm, { deadId, before, timeline })
  await pause(TRAILING_LOAD_MS)
  await tracker.stop()
  const reports = await Promise.all(
    clients.map(async ({ host, kind, load }) => ({ host, kind, ...(await load.stop()) })),
  )
  for (const index of TARGET_HOSTS) timeline.addReachability(swarm.node(index), deadId)
  for (const line of timeline.lines()) t.log(line)
  for (const report of reports) logReport(t, { report, deathMs, tracker })
  const describeAll = (failures: readonly LoadRequest[]): string[] =>
    failures.map((failure) => describeFailure(failure, deathMs))
  const failures = reports.flatMap((report) => report.failures)
  t.deepEqual(
    describeAll(failures.filter(({ startedMs }) => startedMs - deathMs > FAILOVER_MS_MAX)),
    [],
  )
  // Requests that the lost replica had accepted but not answered are lost with it.
  const wasOpen = ({ startedMs, connectedAfterMs }: LoadRequest): boolean =>
    connectedAfterMs !== undefined && startedMs < deathMs + IN_FLIGHT_MS
  const longTimeoutReports = reports.filter(({ kind }) => kind === LONG_TIMEOUT_CLIENT)
  const notFailedOver = longTimeoutReports.flatMap((report) =>
    report.failures.filter((failure) => !wasOpen(failure)),
  )
  t.deepEqual(
    describeAll(notFailedOver),
    [],
    'clients that wait long enough must reach another replica',
  )
  for (const { requests } of reports) t.true(requests > 100)
  hosts.setLink(DEAD_HOST, 'up')
  await swarm.untilReady(first, CLIENT)
})

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => {
    systemClock.after(ms, resolve)
  })
}

function startClients(hosts: TestHosts): ClientGroup[] {
  const wrapper = TestHosts.inside(at(hosts.names, CLIENT))
  return TARGET_HOSTS.flatMap((host) =>
    CLIENT_KINDS.map((kind) => {
      const options = { clients: CLIENTS, timeoutMs: kind.timeoutMs, pauseMs: PAUSE_MS }
      const load = startLoad({ wrapper, host: at(hosts.addresses, host), port: PORT, options })
      return { host, kind, load }
    }),
  )
}

/** Waits until every replica responds through every target host. */
async function untilAllRespond(hosts: TestHosts): Promise<void> {
  await until('all replicas to respond through every host', () => {
    const seen = TARGET_HOSTS.map((host) => {
      const url = `http://${at(hosts.addresses, host)}:${PORT}/?[1-${4 * REPLICAS}]`
      const text = hosts.run(CLIENT, 'curl', '-s', '-m', '3', '-w', String.raw`\n`, url)
      return new Set(text.split('\n').filter((line) => line.trim() !== ''))
    })
    return Promise.resolve(seen.every(({ size }) => size === REPLICAS))
  })
}

/** Waits for the lost replica's replacement and records the events along the way. */
async function untilReplaced(
  swarm: HostSwarm,
  options: {
    readonly deadId: string
    readonly before: readonly TaskJson[]
    readonly timeline: Timeline
  },
): Promise<void> {
  const { deadId, before, timeline } = options
  const old = new Set(before.map((task) => task.ID))
  await until('the host to be marked down', async () => {
    const nodes = await swarm.nodes(swarm.node(0))
    return nodes.find((node) => node.ID === deadId)?.Status.State === 'down'
  })
  timeline.add(nowMs(), 'the host is marked down')
  const replacement = await until('a replacement task to run', async () => {
    const running = await swarm.running(swarm.node(0))
    return running.find((task) => !old.has(task.ID) && task.NodeID !== deadId)
  })
  timeline.add(nowMs(), `a replacement task is running on node ${replacement.NodeID}`)
}

/** Collects events and prints them relative to a start time. */
class Timeline {
  readonly #startedMs: number
  readonly #events: { readonly ms: number; readonly text: string }[] = []

  constructor(startedMs: number) {
    this.#startedMs = startedMs
  }

  add(ms: number, text: string): void {
    this.#events.push({ ms, text })
  }

  /** Adds the reachability changes from a daemon's log. */
  addReachability(daemon: Daemon, nodeId: string): void {
    for (const line of daemon.log().split('\n')) {
      if (!line.includes('peer reachability changed')) continue
      const { time, peer, reachable, via } = JSON.parse(line) as ReachabilityLine
      const ms = new Date(time).getTime()
      const route = via === undefined ? '' : `, through ${via}`
      const subject = peer === nodeId ? 'the host' : `node ${peer}`
      const text = `${daemon.options.name}: ${subject} is ${reachable ? '' : 'un'}reachable${route}`
      if (ms >= this.#startedMs) this.add(ms, text)
    }
  }

  lines(): string[] {
    const inOrder = this.#events.toSorted((a, b) => a.ms - b.ms)
    return inOrder.map(({ ms, text }) => `${Math.round(ms - this.#startedMs)} ms: ${text}`)
  }
}

interface ReachabilityLine {
  readonly time: string | number
  readonly peer: string
  readonly reachable: boolean
  readonly via?: string
}

/** Logs the results of one group of clients. */
function logReport(
  t: ExecutionContext,
  options: {
    readonly report: Report
    readonly deathMs: number
    readonly tracker: ConnectionTracker
  },
): void {
  const { report, deathMs, tracker } = options
  const { host, kind, requests, failures, slowest, responses } = report
  const slowestMs = Math.round(slowest?.durationMs ?? 0)
  const slowestAt = Math.round((slowest?.startedMs ?? 0) - deathMs)
  const counts = `${requests} requests, ${failures.length} failed`
  t.log(
    `host ${host + 1}, ${kind.name}: ${counts}, longest ${slowestMs} ms, started at ${slowestAt} ms`,
  )
  for (const { responseBody, count, firstMs, lastMs } of responses) {
    const [from, to] = [firstMs - deathMs, lastMs - deathMs].map((ms) => Math.round(ms))
    t.log(`  ${count} × ${responseBody}, from ${from} to ${to} ms`)
  }
  for (const failure of failures) {
    t.log(`  ${describeFailure(failure, deathMs)}; ${tracker.describe(host, failure)}`)
  }
}

/** Polls the target hosts' conntrack tables to record where each connection was sent. */
class ConnectionTracker {
  readonly #routes = new Map<string, string>()
  readonly #polling: Promise<void>
  #isStopped = false

  constructor(hosts: TestHosts) {
    this.#polling = this.#poll(TARGET_HOSTS.map((host) => [host, at(hosts.names, host)] as const))
  }

  /** Describes where a request to a host was sent. */
  describe(host: number, { port }: LoadRequest): string {
    return this.#routes.get(`${host} ${port}`) ?? 'never seen in the kernel'
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#polling
  }

  async #poll(hosts: readonly (readonly [number, string])[]): Promise<void> {
    const load = loadNative()
    if (load.type === 'absent') throw new Error(load.reason)
    while (!this.#isStopped) {
      for (const [host, name] of hosts) {
        const target = { protocol: 'netfilter', netns: `/run/netns/${name}` } as const
        await using socket = await NetlinkSocket.open(load.native, target)
        const messages = await socket.dump(dumpConnections({ family: 'ipv4' }))
        for (const message of messages) this.#record(host, decodeConnection(message))
      }
      await pause(POLL_INTERVAL_MS)
    }
  }

  #record(host: number, { original, reply, status }: Connection): void {
    if (original.destinationPort !== PORT) return
    const route = `sent to ${reply.source}${isAnswered({ status }) ? ', which answered' : ''}`
    const key = `${host} ${original.sourcePort}`
    const before = this.#routes.get(key)
    if (before === undefined) this.#routes.set(key, route)
    else if (!before.endsWith(route)) this.#routes.set(key, `${before}, then ${route}`)
  }
}
