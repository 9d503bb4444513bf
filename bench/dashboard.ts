/** Measures the dashboard against its budget. `bench/README.md` describes the method. */
import { HELP, exitWithError, parseCommandLine } from '../scripts/usage.ts'
import { measureLargeSwarm } from './dashboard/large-swarm.ts'
import { measureFirstLoad, measureQuietTraffic } from './dashboard/traffic.ts'
import { progress } from './session.ts'
import { markdownTable } from './statistics.ts'

const USAGE = `Usage: node bench/dashboard.ts [OPTIONS] [load] [quiet] [large]

Measure the dashboard in headless Chromium. Without arguments, run all three parts:

  load    the size of a first load
  quiet   the traffic of an open overview on a quiet swarm
  large   the time to paint 1,000 tasks on 100 nodes, and changes to them

      --nodes N          Daemons in the quiet swarm (default 50)
      --seconds N        Duration of a traffic measurement (default 120)
      --rounds N         Page loads and changes of each kind (default 20)
  -h, --help             Show this help
`

const { values, positionals } = parseCommandLine(USAGE, {
  allowPositionals: true,
  options: {
    nodes: { type: 'string', default: '50' },
    seconds: { type: 'string', default: '120' },
    rounds: { type: 'string', default: '20' },
    help: HELP,
  },
})

function count(name: 'nodes' | 'seconds' | 'rounds', max: number): number {
  const value = Number(values[name])
  if (Number.isInteger(value) && value >= 1 && value <= max) return value
  return exitWithError(`--${name} must be a whole number from 1 to ${max}, not "${values[name]}"`)
}

const [nodes, seconds] = [count('nodes', 250), count('seconds', 86_400)]
const rounds = count('rounds', 90)

/** Each part returns a table whose first row is the header. */
const PARTS = new Map<string, () => Promise<readonly (readonly string[])[]>>([
  ['load', () => measureFirstLoad()],
  ['quiet', () => measureQuietTraffic({ nodes, seconds })],
  ['large', () => measureLargeSwarm({ rounds })],
])

const unknown = positionals.find((name) => !PARTS.has(name))
if (unknown !== undefined) {
  exitWithError(`unknown part "${unknown}"; choose from ${[...PARTS.keys()].join(', ')}`)
}
for (const [name, measure] of PARTS) {
  if (positionals.length > 0 && !positionals.includes(name)) continue
  progress(`measuring: ${name}`)
  process.stdout.write(`${markdownTable(await measure())}\n\n`)
}
