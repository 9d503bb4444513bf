/** Simulates the meshes of many sites behind NAT. Leaving out Raft and the store makes it fast. */
import { exitWithUsage, HELP, parseCommandLine } from '../../scripts/usage.ts'
import type { Member } from '../../src/mesh/interfaces.ts'
import { SimulatedMeshes } from '../../src/mesh/testing/simulation/simulated-meshes.ts'
import type { SimulatedMesh } from '../../src/mesh/testing/simulation/simulated-meshes.ts'
import { BOARD_CPU, SERVER_CPU } from '../../src/mesh/testing/simulation/simulated-process.ts'
import { Rng } from '../../src/raft/testing/sim/rng.ts'
import { formatRange, markdownTable, summarise } from '../statistics.ts'
import { callAcrossSites, separateSites } from './nat-scenario.ts'

const USAGE = `Usage: node bench/nodes/nat.ts [OPTIONS]

Simulate three managers, and workers at sites of three behind NAT. Ten new pairs of workers call each
other every second. The exit status is 0 if every call succeeds and no worker loses a peer.

  --nodes N    Number of nodes, including the managers (default 300)
  --pairs N    Number of pairs that call each other (default 2000)
  --seed N     Seed for all random choices (default 1)
  -h, --help   Show this help
`
const MANAGERS = 3
/** The smallest swarm with three sites. */
const NODES_MIN = 12
const START_TIMEOUT_MS = 300_000

const { values } = parseCommandLine(USAGE, {
  options: {
    nodes: { type: 'string', default: '300' },
    pairs: { type: 'string', default: '2000' },
    seed: { type: 'string', default: '1' },
    help: HELP,
  },
})
const [size, count, seed] = [Number(values.nodes), Number(values.pairs), Number(values.seed)]
if (![size, count, seed].every(Number.isInteger) || size < NODES_MIN || count < 1)
  exitWithUsage(USAGE, `options must be integers, with at least ${NODES_MIN} nodes and one pair`)

const meshes = new SimulatedMeshes(seed)
const { simulation, network } = meshes
const nodes: SimulatedMesh[] = []
while (nodes.length < size)
  nodes.push(await meshes.add({}, nodes.length < MANAGERS ? SERVER_CPU : BOARD_CPU))
const workers = nodes.slice(MANAGERS)
separateSites(
  network,
  workers.map(({ ip }) => ip),
)
const members = nodes.map(({ mesh, ip }, index): Member => {
  return { ...mesh.self, locality: ip, role: index < MANAGERS ? 'manager' : 'worker' }
})
for (const { mesh } of nodes) mesh.setMembers(members)
for (const { mesh } of nodes) {
  const isReady = (): boolean =>
    mesh.peers().every(({ reachable, link }) => reachable && link !== 'connecting')
  await simulation.runUntil('all nodes reach each other', isReady, START_TIMEOUT_MS)
}
const rng = new Rng(seed, 'scenario')
const { callsMs, links } = await callAcrossSites(network, workers, { rng, count })
const table = markdownTable([
  ['Nodes', 'Pairs', 'Time for both calls', 'Most relayed links', 'Idle relayed links'],
  [size, callsMs.length, formatRange(summarise(callsMs), 1_000, 's'), links.peak, links.idle].map(
    String,
  ),
])
process.stdout.write(`${table}\n`)
