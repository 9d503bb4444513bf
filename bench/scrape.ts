/**
 * Measures the CPU time that a scrape costs a manager with many running containers, across all of
 * the daemon's threads and including the HTTP response. Requires root.
 *
 * `node bench/scrape.ts [--containers 150] [--scrapes 40] [--pause 250]`. Set `SKEIN_TEST_PROGRAM`
 * to measure the single executable.
 */
import { readFileSync, readdirSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { constants, gunzipSync, gzipSync } from 'node:zlib'
import { fetchMetrics, scrape } from '../cluster-tests/harness/metrics.ts'
import { IMAGE, TestSwarm } from '../cluster-tests/harness/swarm.ts'
import { skeinOk } from '../scripts/daemon-process.ts'
import { markdownTable } from './statistics.ts'

const { values } = parseArgs({
  options: {
    containers: { type: 'string', default: '150' },
    scrapes: { type: 'string', default: '100' },
    // Real scrapes are seconds apart, so they do not find the processor's caches warm.
    pause: { type: 'string', default: '250' },
  },
})
/** Time for the work that follows the containers' start to end. */
const REST_MS = 10_000

/** The scheduler's statistics have nanosecond resolution, unlike `/proc/PID/stat`. */
function readCpuMs(pid: number): number {
  return readdirSync(`/proc/${pid}/task`)
    .map((thread) => readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'))
    .reduce((sum, line) => sum + Number.parseInt(line, 10) / 1e6, 0)
}

await using swarm = new TestSwarm(1, 51)
const daemon = swarm.node(0)

const referenceCostsMs: number[] = []

function timeReference(text: Uint8Array): void {
  const startMs = performance.now()
  gzipSync(text, { level: constants.Z_BEST_SPEED })
  referenceCostsMs.push(performance.now() - startMs)
}

/**
 * The pause is included, so that deferred garbage collection is counted. Without an encoding,
 * nothing is scraped, which shows what the daemon does in a pause anyway.
 */
async function measure(
  label: string,
  encoding: string | undefined,
  count: number,
): Promise<string[]> {
  const costs: number[] = []
  let sizeBytes = 0
  for (let round = 0; round < count; round += 1) {
    const beforeMs = readCpuMs(daemon.pid)
    const body = encoding === undefined ? undefined : await fetchMetrics(daemon, encoding)
    await sleep(Number(values.pause))
    costs.push(readCpuMs(daemon.pid) - beforeMs)
    sizeBytes = body?.length ?? 0
    if (body !== undefined) timeReference(encoding === 'gzip' ? gunzipSync(body) : body)
  }
  const sorted = costs.toSorted((a, b) => a - b)
  const mean = costs.reduce((sum, cost) => sum + cost) / count
  const figures = [mean, sorted[count >> 1] ?? 0, sorted.at(-1) ?? 0, sizeBytes / 1024]
  return [label, ...figures.map((figure) => figure.toFixed(1))]
}

await swarm.start()
await swarm.form(1)
await swarm.loadImage()
const stack = 'com.docker.stack.namespace=bench'
await skeinOk(
  daemon,
  ...['service', 'create', '--detach', '--name', 'bench_web', '--replicas', values.containers],
  ...['--container-label', stack, IMAGE, 'sleep', '100000'],
)
await swarm.untilRunning(daemon, Number(values.containers), 300_000)
await sleep(REST_MS)

const rows = [
  await measure('No scrape', undefined, Number(values.scrapes)),
  await measure('First scrape, which loads the code', 'identity', 1),
  await measure('Uncompressed', 'identity', Number(values.scrapes)),
  await measure('With gzip', 'gzip', Number(values.scrapes)),
]
const metrics = await scrape(daemon)
const measured = metrics.all('container_cpu_usage_seconds_total').length
const header = ['Scrape', 'Mean CPU (ms)', 'Median (ms)', 'Maximum (ms)', 'Size (KiB)']
process.stdout.write(`${measured} containers, ${metrics.series.length} series\n\n`)
process.stdout.write(`${markdownTable([header, ...rows])}\n\n`)
// This fixed amount of work shows how fast the machine was during the run.
const referenceMs = referenceCostsMs.toSorted((a, b) => a - b)[referenceCostsMs.length >> 1] ?? 0
process.stdout.write(
  `Reference, median of gzip alone on the same text: ${referenceMs.toFixed(1)} ms\n`,
)
