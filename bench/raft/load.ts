/**
 * The load generator, which runs as a separate process and measures closed-loop load, failovers and
 * leadership transfers. It receives one command at a time over IPC and replies with the result.
 */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { TICKS_PER_SECOND, machineCpuSeconds } from '../cpu-time.ts'
import type { Reply, Client } from './client.ts'
import { EtcdClient, type EtcdStatus } from './etcd-client.ts'
import { KvClient } from './kv-client.ts'

/** The protocol and client ports of one cluster. */
export interface Target {
  readonly protocol: 'etcd' | 'kv'
  readonly ports: readonly number[]
}

export type Command =
  | { readonly type: 'leader'; readonly target: Target }
  | {
      readonly type: 'loop'
      readonly target: Target
      readonly leader: number
      readonly kind: 'put' | 'get'
      readonly inFlight: number
      readonly warmUpMs: number
      readonly windowMs: number
      /** The server processes whose CPU time is measured. */
      readonly pids: readonly number[]
    }
  | {
      readonly type: 'fill'
      readonly target: Target
      readonly leader: number
      readonly count: number
    }
  | {
      readonly type: 'failover'
      readonly target: Target
      readonly leader: number
      readonly pid: number
    }
  | {
      readonly type: 'transfer'
      readonly target: Target
      readonly leader: number
      readonly to: number
    }

/** The results of one window of closed-loop load. */
export interface LoopResult {
  readonly perSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly failures: number
  /** CPU time of all servers together, per request. */
  readonly serverMicros: number
  /** Fraction of one core that this process used. */
  readonly clientShare: number
  /** Cores used by everything else on the machine. */
  readonly foreignCores: number
}

/** The results of a leadership transfer under load. */
export interface TransferResult {
  /**
   * The longest gap between two successful writes that overlaps the period from the transfer
   * request until the new leader has led for `SETTLE_MS`.
   */
  readonly gapMs: number
  /** Writes that failed for a reason other than a redirect to the leader. */
  readonly failures: number
}

const KEYS = 10_000
const VALUE_BYTES = 256
/** With at least this many requests in flight, the load uses four connections instead of one. */
const MULTI_CONNECTION_THRESHOLD = 64
const MULTI_CONNECTION_COUNT = 4
const PROBE_MS = 5
/** How long the leader takes writes before it is killed. */
const LOAD_BEFORE_KILL_MS = 100
const TRANSFER_IN_FLIGHT = 16
/**
 * How long measurement continues after a transfer. Any later gap is caused by the machine, not by
 * the transfer.
 */
const SETTLE_MS = 250

const value = Buffer.alloc(VALUE_BYTES, 'x')
const keys = Array.from({ length: KEYS }, (_, n) => Buffer.from(`key${String(n).padStart(6, '0')}`))
const randomKey = (): Buffer => keys[Math.floor(Math.random() * KEYS)] ?? Buffer.alloc(1)

function connectTo({ protocol, ports }: Target, server: number): Client {
  const port = ports[server] ?? 0
  return protocol === 'etcd' ? new EtcdClient(port) : new KvClient(port)
}

/** Polls until all servers agree on a leader, and returns its index. */
async function findLeader(target: Target): Promise<number> {
  for (let tries = 0; tries < 1500; tries += 1) {
    const leader = target.protocol === 'etcd' ? await etcdLeader(target) : await kvLeader(target)
    if (leader !== undefined) return leader
    await sleep(20)
  }
  throw new Error(`${target.protocol}: no leader within 30 s`)
}

async function etcdLeader(target: Target): Promise<number | undefined> {
  const statuses = await Promise.all(target.ports.map(etcdStatus))
  const available = statuses.filter((status) => status !== undefined)
  const leaders = new Set(available.map(({ leader }) => leader))
  if (available.length < target.ports.length || leaders.size !== 1) return undefined
  const leader = statuses.findIndex((status) => status?.member === status?.leader)
  return leader === -1 ? undefined : leader
}

async function etcdStatus(port: number): Promise<EtcdStatus | undefined> {
  const client = new EtcdClient(port)
  const status = await new Promise<EtcdStatus | undefined>((resolve) => client.status(resolve))
  client.close()
  return status
}

async function kvLeader(target: Target): Promise<number | undefined> {
  const leaders = await Promise.all(
    target.ports.map(async (port) => {
      const client = new KvClient(port)
      const reply = await new Promise<Reply>((resolve) => client.status(resolve))
      client.close()
      if (!reply.ok || reply.content === undefined) return undefined
      return (JSON.parse(reply.content.toString()) as { leader: number }).leader
    }),
  )
  const [leader] = leaders
  const agreed = leader !== undefined && leader >= 0 && leaders.every((other) => other === leader)
  return agreed ? leader : undefined
}

/** Returns the total CPU time that the processes have used. */
function cpuSeconds(pids: readonly number[]): number {
  let ticks = 0
  for (const pid of pids) {
    const fields = readFileSync(`/proc/${pid}/stat`, 'utf8')
      .replace(/^.*\) /s, '')
      .split(' ')
    ticks += Number(fields[11]) + Number(fields[12])
  }
  return ticks / TICKS_PER_SECOND
}

function percentile(sorted: Float64Array, fraction: number): number {
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * fraction))] ?? 0
}

async function runClosedLoop(command: Extract<Command, { type: 'loop' }>): Promise<LoopResult> {
  const count = command.inFlight < MULTI_CONNECTION_THRESHOLD ? 1 : MULTI_CONNECTION_COUNT
  const clients = Array.from({ length: count }, () => connectTo(command.target, command.leader))
  const latencies: number[] = []
  let [failures, measuring, stopped] = [0, false, false]
  const running = Array.from({ length: command.inFlight }, (_, slot) => {
    const client = clients[slot % count]
    return new Promise<void>((resolve) => {
      const next = (): void => {
        if (stopped || client === undefined) {
          resolve()
          return
        }
        const startMs = performance.now()
        const done = ({ ok }: Reply): void => {
          if (measuring && ok) latencies.push(performance.now() - startMs)
          if (!ok) failures += 1
          next()
        }
        if (command.kind === 'put') client.put(randomKey(), value, done)
        else client.get(randomKey(), done)
      }
      next()
    })
  })
  await sleep(command.warmUpMs)
  const before = sampleCpuUsage(command.pids)
  measuring = true
  await sleep(command.windowMs)
  measuring = false
  const after = sampleCpuUsage(command.pids)
  stopped = true
  await Promise.all(running)
  for (const client of clients) client.close()
  const seconds = (after.ms - before.ms) / 1000
  const servers = after.servers - before.servers
  const own = after.own - before.own
  const sorted = Float64Array.from(latencies).toSorted()
  return {
    perSecond: latencies.length / seconds,
    p50Ms: percentile(sorted, 0.5),
    p99Ms: percentile(sorted, 0.99),
    failures,
    serverMicros: (servers * 1e6) / latencies.length,
    clientShare: own / seconds,
    foreignCores: Math.max(0, (after.machine - before.machine - servers - own) / seconds),
  }
}

function sampleCpuUsage(pids: readonly number[]) {
  const cpu = process.cpuUsage()
  return {
    ms: performance.now(),
    servers: cpuSeconds(pids),
    own: (cpu.user + cpu.system) / 1e6,
    machine: machineCpuSeconds(),
  }
}

async function fill(command: Extract<Command, { type: 'fill' }>): Promise<number> {
  const client = connectTo(command.target, command.leader)
  let [remaining, failures] = [command.count, 0]
  await Promise.all(
    Array.from({ length: 256 }, async () => {
      while (remaining > 0) {
        remaining -= 1
        const { ok } = await new Promise<Reply>((done) => client.put(randomKey(), value, done))
        if (!ok) failures += 1
      }
    }),
  )
  client.close()
  return failures
}

/**
 * Kills the leader while it takes writes, so that the survivors' logs may differ. Then sends a put
 * to each survivor every `PROBE_MS` until one succeeds.
 */
async function failover(command: Extract<Command, { type: 'failover' }>): Promise<number> {
  const survivors = command.target.ports.map((_, n) => n).filter((n) => n !== command.leader)
  const clients = survivors.map((server) => connectTo(command.target, server))
  const writer = connectTo(command.target, command.leader)
  const write = (): void =>
    writer.put(randomKey(), value, ({ ok }) => {
      if (ok) write()
    })
  write()
  await sleep(LOAD_BEFORE_KILL_MS)
  const { promise, resolve } = Promise.withResolvers<number>()
  const startMs = performance.now()
  process.kill(command.pid, 'SIGKILL')
  const probe = setInterval(() => {
    for (const client of clients) {
      client.put(randomKey(), value, ({ ok }) => {
        if (ok) resolve(performance.now() - startMs)
      })
    }
  }, PROBE_MS)
  const elapsedMs = await promise
  clearInterval(probe)
  for (const client of [writer, ...clients]) client.close()
  return elapsedMs
}

/** Transfers leadership while sixteen clients keep writing to whichever server is the leader. */
async function transfer(command: Extract<Command, { type: 'transfer' }>): Promise<TransferResult> {
  const { target, leader } = command
  const clients = target.ports.map((_, n) => connectTo(target, n))
  const run = { stopped: false }
  let [current, failures] = [leader, 0]
  let lastMs = performance.now()
  let gapMs = 0
  const measured = { fromMs: Number.POSITIVE_INFINITY, toMs: Number.POSITIVE_INFINITY }
  const put = (server: number): Promise<Reply> =>
    new Promise((done) => {
      const client = clients[server]
      if (client === undefined) done({ ok: false })
      else client.put(randomKey(), value, done)
    })
  const write = async (): Promise<void> => {
    while (!run.stopped) {
      const reply = await put(current)
      if (reply.ok) {
        const nowMs = performance.now()
        const overlaps = nowMs > measured.fromMs && lastMs < measured.toMs
        if (overlaps) gapMs = Math.max(gapMs, nowMs - lastMs)
        lastMs = nowMs
      } else if (reply.notLeader === true) {
        current = reply.leader ?? (current + 1) % clients.length
        await sleep(1)
      } else failures += 1
    }
  }
  const writers = Array.from({ length: TRANSFER_IN_FLIGHT }, write)
  await sleep(500)
  measured.fromMs = performance.now()
  await requestTransfer(command, clients[leader])
  measured.toMs = performance.now() + SETTLE_MS
  await sleep(1500)
  run.stopped = true
  await Promise.all(writers)
  for (const client of clients) client.close()
  return { gapMs, failures }
}

async function requestTransfer(
  { target, to }: Extract<Command, { type: 'transfer' }>,
  client: Client | undefined,
): Promise<void> {
  const reply = await (async (): Promise<Reply> => {
    if (client instanceof KvClient) return new Promise((done) => client.transfer(done))
    const status = await etcdStatus(target.ports[to] ?? 0)
    if (!(client instanceof EtcdClient) || status === undefined) return { ok: false }
    return new Promise((done) => client.moveLeader(status.member, done))
  })()
  if (!reply.ok) throw new Error(`${target.protocol}: leadership was not transferred`)
}

async function execute(command: Command): Promise<unknown> {
  switch (command.type) {
    case 'leader':
      return findLeader(command.target)
    case 'loop':
      return runClosedLoop(command)
    case 'fill':
      return fill(command)
    case 'failover':
      return failover(command)
    case 'transfer':
      return transfer(command)
    default:
      return command satisfies never
  }
}

process.on('message', (command) => {
  execute(command as Command).then(
    (result) => process.send?.({ result }),
    (error: unknown) => process.send?.({ error: String(error) }),
  )
})
