/**
 * Measures autoscaling with real daemons and containers. Requires root.
 *
 * `node bench/autoscaling.ts [--plot FILE]` raises the HTTP load on a service until it has six
 * replicas, holds it, removes it, and waits for the service to shrink. `node bench/autoscaling.ts
 * traffic` measures the bytes that one measurement of a worker takes, including headers.
 */
import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { ExplanationJson } from '../src/api/services/explain-json.ts'
import { api, skeinOk, type Daemon } from '../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../cluster-tests/harness/hosts.ts'
import { Load, describeFailure } from '../cluster-tests/harness/load.ts'
import { IMAGE, TestSwarm } from '../cluster-tests/harness/swarm.ts'
import { createWeb } from '../cluster-tests/harness/web.ts'
import { timeline } from './plot.ts'

const [FEWEST, MOST, TARGET_PERCENT] = [2, 6, 70]
const POLICY = `cpu:${TARGET_PERCENT}%,min:${FEWEST},max:10,interval:4s,warmup:4s,down-delay:20s`
const PORT = 18_067
const SAMPLE_MS = 2_000
/** Each client sends about ten requests a second. */
const CLIENT_PAUSE_MS = 100
/** The run fails if it takes longer. */
const SAMPLES_MAX = 200
const TRAFFIC_SECONDS = 30

interface Sample {
  readonly seconds: number
  readonly requestsPerSecond: number
  /** Undefined while no replica has a measurement. */
  readonly percent: number | undefined
  readonly running: number
}

/** Sends load to the service and samples its state. */
class Recording {
  readonly samples: Sample[] = []
  readonly clients: Load[] = []
  readonly #manager: Daemon
  readonly #startMs = performance.now()

  constructor(manager: Daemon) {
    this.#manager = manager
  }

  get running(): number {
    return this.samples.at(-1)?.running ?? 0
  }

  get requests(): number {
    return this.clients.reduce((sum, { requests }) => sum + requests, 0)
  }

  addClient(): void {
    this.clients.push(new Load(this.#manager.host, PORT, { clients: 1, pauseMs: CLIENT_PAUSE_MS }))
  }

  async record(count: number): Promise<void> {
    for (let index = 0; index < count; index += 1) {
      if (this.samples.length === SAMPLES_MAX) throw new Error('the service did not scale in time')
      const [before, beforeMs] = [this.requests, performance.now()]
      await sleep(SAMPLE_MS)
      const requestsPerSecond = (1_000 * (this.requests - before)) / (performance.now() - beforeMs)
      const reply = await api(this.#manager.socket, 'GET', '/skein/explain?name=web')
      const { Running, Autoscaling } = reply as ExplanationJson
      const percent = Autoscaling?.Measurement?.Loads[0]?.Percent
      const seconds = (performance.now() - this.#startMs) / 1_000
      this.samples.push({ seconds, requestsPerSecond, percent, running: Running.length })
    }
  }
}

async function followLoad(plotPath: string | undefined): Promise<void> {
  await using swarm = new TestSwarm(3, 67)
  await swarm.start()
  await swarm.form(1)
  const flags = ['--reserve-cpu', '0.02', '--label', `skein.autoscale=${POLICY}`]
  await createWeb(swarm, FEWEST, PORT, ...flags)
  const recording = new Recording(swarm.node(0))
  try {
    await recording.record(7)
    while (recording.running < MOST) {
      recording.addClient()
      await recording.record(3)
    }
    await recording.record(15)
  } finally {
    const reports = await Promise.all(recording.clients.map((client) => client.stop()))
    const failures = reports.flatMap((report) => report.failures)
    process.stdout.write(`${recording.requests} requests, ${failures.length} failed\n`)
    for (const failure of failures.slice(0, 5))
      process.stdout.write(`${describeFailure(failure)}\n`)
  }
  while (recording.running > FEWEST) await recording.record(1)
  await recording.record(5)
  process.stdout.write(`${await skeinOk(swarm.node(0), 'audit', '-f', 'command=autoscale')}\n`)
  if (plotPath !== undefined) writeFileSync(plotPath, draw(recording.samples))
}

function draw(samples: readonly Sample[]): string {
  const points = (field: keyof Sample) =>
    samples.flatMap(({ seconds, [field]: value }) =>
      value === undefined ? [] : { seconds, value },
    )
  return timeline('An autoscaled service under HTTP load', [
    { title: 'Requests per second', colour: '#555', points: points('requestsPerSecond') },
    {
      title: 'Average CPU usage (% of the reservation)',
      colour: '#d95f02',
      points: points('percent'),
      mark: { label: 'target', value: TARGET_PERCENT },
    },
    { title: 'Running replicas', colour: '#1f77b4', points: points('running') },
  ])
}

async function measureTraffic(): Promise<void> {
  using hosts = new TestHosts('skb-a', '172.31.67', 2)
  await using swarm = new HostSwarm(hosts)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const manager = swarm.node(0)
  const bytesPerSecond = async (): Promise<number> => {
    const total = (): number => hosts.bytes(1, 'tx') + hosts.bytes(1, 'rx')
    // Let the traffic of the last change die down.
    await sleep(5_000)
    const before = total()
    await sleep(1_000 * TRAFFIC_SECONDS)
    return (total() - before) / TRAFFIC_SECONDS
  }
  await skeinOk(manager, 'node', 'update', '--label-add', 'skein.link=metered', 'n2')
  await skeinOk(manager, 'service', 'create', '--name=web', '--constraint=node.role==worker', IMAGE)
  const idle = await bytesPerSecond()
  for (const replicas of [1, 5]) {
    const label = `skein.autoscale=cpu:70%,min:${replicas},max:${replicas},interval:1s`
    await skeinOk(manager, 'service', 'update', '--label-add', label, 'web')
    const bytes = Math.round((await bytesPerSecond()) - idle)
    process.stdout.write(`replicas on the node: ${replicas}, bytes per measurement: ${bytes}\n`)
  }
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { plot: { type: 'string' } },
})
await (positionals[0] === 'traffic' ? measureTraffic() : followLoad(values.plot))
