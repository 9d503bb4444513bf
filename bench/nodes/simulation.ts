/** Runs a swarm of simulated nodes through joins, failures and a mass reboot. */
import { errorText } from '../../src/base/errors.ts'
import { BOARD_CPU, SERVER_CPU } from '../../src/mesh/testing/simulation/simulated-process.ts'
import type { CpuCosts } from '../../src/mesh/testing/simulation/simulated-process.ts'
import { FULL_MESH_MEMBERS_MAX } from '../../src/mesh/topology/topology.ts'
import { exitWithUsage, HELP, parseCommandLine } from '../../scripts/usage.ts'
import { PHASES, runPhase } from './simulation-scenario.ts'
import { SimulatedSwarm } from '../../src/cluster/testing/simulation/simulated-swarm.ts'
import { SITE_PHASES, nodesForSites } from './site-scenario.ts'

const USAGE = `Usage: node bench/nodes/simulation.ts [OPTIONS]

Simulate a swarm with the real mesh, Raft and control code on a virtual clock. The exit status is 0
if the swarm recovers from every failure.

  --nodes N          Number of nodes, including three managers (default 300)
  --sites N          Instead, run a service at each of N sites of three workers
  --seed N           Seed for all random choices (default 1)
  --managers TYPE    CPU of the managers: server or board (default server)
  --workers TYPE     CPU of the workers: server or board (default board)
  --latency-ms N     Shortest one-way latency between two nodes (default 0.5)
  --skip-partition   Leave out the phases in which the managers are cut off
  --log              Write the nodes' logs to standard error
  -h, --help         Show this help
`

/** The scenario expects a sparse mesh. */
const NODES_MIN = FULL_MESH_MEMBERS_MAX + 1
const COLUMNS = [
  'phase'.padEnd(24),
  'virtual s',
  'elections',
  'handshakes',
  'most per worker',
  'most links of a worker',
  'lost links',
  'false alarms',
  'real CPU s',
]

const { values } = parseCommandLine(USAGE, {
  options: {
    nodes: { type: 'string', default: '300' },
    sites: { type: 'string' },
    seed: { type: 'string', default: '1' },
    managers: { type: 'string', default: 'server' },
    workers: { type: 'string', default: 'board' },
    'latency-ms': { type: 'string', default: '0.5' },
    'skip-partition': { type: 'boolean', default: false },
    log: { type: 'boolean', default: false },
    help: HELP,
  },
})

function cpuOption(name: 'managers' | 'workers'): CpuCosts {
  if (values[name] === 'server') return SERVER_CPU
  if (values[name] === 'board') return BOARD_CPU
  return exitWithUsage(USAGE, `--${name} must be server or board`)
}

function printRow(cells: readonly (string | number)[]): void {
  const padded = cells.map((cell, column) => String(cell).padStart(COLUMNS[column]?.length ?? 0))
  process.stdout.write(`| ${padded.join(' | ')} |\n`)
}

function printResult(swarm: SimulatedSwarm, name: string, tookMs: number, cpuMs: number): void {
  const { elections, handshakes, peakLinks, lostLinks, falseAlarms } = swarm.counters
  const mostOfWorker = (counts: typeof handshakes): number =>
    Math.max(...swarm.workers.map((worker) => counts.get(worker) ?? 0))
  const bothEnds = [...handshakes.values()].reduce((sum, count) => sum + count, 0)
  printRow([
    name.padEnd(24),
    (tookMs / 1000).toFixed(2),
    elections,
    Math.ceil(bothEnds / 2),
    mostOfWorker(handshakes),
    mostOfWorker(peakLinks),
    lostLinks,
    falseAlarms,
    (cpuMs / 1000).toFixed(1),
  ])
}

const sites = values.sites === undefined ? undefined : Number(values.sites)
if (sites !== undefined && !(Number.isInteger(sites) && sites >= 2))
  exitWithUsage(USAGE, '--sites must be an integer of at least 2')
const options = {
  seed: Number(values.seed),
  nodes: sites === undefined ? Number(values.nodes) : nodesForSites(sites),
  managerCpu: cpuOption('managers'),
  workerCpu: cpuOption('workers'),
  latencyMs: Number(values['latency-ms']),
  onLog: values.log
    ? (line: object) => process.stderr.write(`${JSON.stringify(line)}\n`)
    : undefined,
}
if (!Number.isInteger(options.seed)) exitWithUsage(USAGE, '--seed must be an integer')
if (sites === undefined && (!Number.isInteger(options.nodes) || options.nodes < NODES_MIN)) {
  exitWithUsage(USAGE, `--nodes must be an integer of at least ${NODES_MIN}`)
}
if (!(options.latencyMs > 0)) exitWithUsage(USAGE, '--latency-ms must be a positive number')

const size = sites === undefined ? 'nodes' : 'sites'
const flags = ([size, 'seed', 'managers', 'workers', 'latency-ms'] as const).map(
  (name) => `--${name} ${values[name]}`,
)
if (values['skip-partition']) flags.push('--skip-partition')
process.stdout.write(`node bench/nodes/simulation.ts ${flags.join(' ')}\n\n`)
printRow(COLUMNS)
printRow(COLUMNS.map(({ length }) => '-'.repeat(length)))
using swarm = new SimulatedSwarm(options)
for (const phase of sites === undefined ? PHASES : SITE_PHASES) {
  if (phase.isPartition === true && values['skip-partition']) continue
  const before = process.cpuUsage()
  try {
    const tookMs = await runPhase(swarm, phase)
    const { user, system } = process.cpuUsage(before)
    printResult(swarm, phase.name, tookMs, (user + system) / 1000)
  } catch (error) {
    const { user, system } = process.cpuUsage(before)
    printResult(swarm, phase.name, Number.NaN, (user + system) / 1000)
    process.stderr.write(`Seed ${options.seed} failed in "${phase.name}": ${errorText(error)}\n`)
    process.exitCode = 1
    break
  }
}
process.stdout.write(`\nPeak memory: ${Math.round(process.resourceUsage().maxRSS / 1024)} MiB\n`)
