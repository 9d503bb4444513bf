/**
 * Runs every scheduler scenario in processes of its own, prints the tables and writes the plot.
 * `scenario.ts` runs a single scenario.
 */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { DAEMON_OPTIONS } from '../network/daemon-options.ts'
import { progress, record, recordEnvironment } from '../session.ts'
import { markdownTable, summarise } from '../statistics.ts'
import { nomadVersion } from './nomad.ts'
import { plot, type Series } from '../plot.ts'
import type { Size } from './workloads.ts'

/** One line of `scenario.ts`'s output. */
type Round = Readonly<Record<string, number>>

const PLOT_SIZES = [1_000, 3_000, 10_000, 30_000, 100_000]
const STANDARD: Size = { tasks: 10_000, nodes: 1_000 }
/** Nomad needs about a minute for each round. */
const SERVER_ROUNDS_MAX = 2
const IN_NEW_NAMESPACE = ['unshare', '--net', 'sh', '-c', 'ip link set lo up && exec "$@"', 'sh']

/** The plot grows the swarm with the workload. It includes the sizes that the table reports. */
const PLACEMENTS = [
  { scenario: 'plain', label: 'No constraints', colour: '#0072b2', perNode: 10, shown: 10_000 },
  {
    scenario: 'spread',
    label: 'Constraints and spread',
    colour: '#d55e00',
    perNode: 20,
    shown: 100_000,
  },
]

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '3' },
    plot: { type: 'string', default: join(import.meta.dirname, 'cost-per-task.svg') },
  },
})
const rounds = Number(values.rounds)
if (!Number.isInteger(rounds) || rounds < 1) throw new Error('--rounds must be a positive integer')

function runScenario(scenario: string, options: Size & { readonly rounds?: number }): Round[] {
  const flags = Object.entries(options).map(([name, value]) => `--${name}=${value}`)
  progress(`${scenario} ${flags.join(' ')}`)
  const script = join(import.meta.dirname, 'scenario.ts')
  const command = [process.execPath, ...DAEMON_OPTIONS, script, scenario, ...flags]
  const isServer = scenario === 'skein' || scenario === 'nomad'
  const [file = '', ...args] = isServer ? [...IN_NEW_NAMESPACE, ...command] : command
  const output = execFileSync(file, args, {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const lines = output.trim().split('\n')
  const results = lines.map((line) => JSON.parse(line) as Round)
  for (const result of results) record(result)
  return results
}

function repeat<T>(count: number, work: () => T): T[] {
  return Array.from({ length: count }, work)
}

function field(results: readonly Round[], name: string): number[] {
  return results.map((result) => result[name] ?? NaN)
}

function ratios(dividends: readonly number[], divisors: readonly number[]): number[] {
  return dividends.map((value, index) => value / (divisors[index] ?? NaN))
}

function format(value: number): string {
  return value.toLocaleString('en', { maximumSignificantDigits: 3 })
}

function range(samples: readonly number[], unit = ''): string {
  const { median, min, max } = summarise(samples)
  const spread = samples.length === 1 ? '' : ` (${format(min)}–${format(max)})`
  return `${format(median)}${unit}${spread}`
}

/** The longest pause in any round: in CPU time, and in wall time. */
function longestPause(results: readonly Round[]): string {
  const longest = (name: string): number => Math.round(Math.max(...field(results, name)))
  return `${longest('pauseCpuMs')} / ${longest('pauseMs')}`
}

function describe({ tasks, nodes }: Size): string {
  return `${format(tasks)} tasks on ${format(nodes)} nodes`
}

/** Runs two rounds in each process: the first is cold and the second is warm. */
function coldAndWarm(
  scenario: string,
  size: Size,
  count = rounds,
): Record<'cold' | 'warm', Round[]> {
  const results = repeat(count, () => runScenario(scenario, { ...size, rounds: 2 })).flat()
  const inRound = (number: number): Round[] => results.filter(({ round }) => round === number)
  return { cold: inRound(1), warm: inRound(2) }
}

function placementRow(name: string, { cold, warm }: Record<'cold' | 'warm', Round[]>): string[] {
  const rates = [cold, warm].map((results) => range(field(results, 'tasksPerCpuSecond')))
  return [name, ...rates, longestPause([...cold, ...warm])]
}

/** Writes the plot, and returns the table. */
function measurePlacement(): string {
  const rows = [['Workload', 'Tasks per CPU-second, cold', 'Warm', 'Longest pause (ms)']]
  const series: Series[] = []
  for (const { scenario, label, colour, perNode, shown } of PLACEMENTS) {
    const measured = PLOT_SIZES.map((tasks) => {
      const size = { tasks, nodes: tasks / perNode }
      const results = coldAndWarm(scenario, size, tasks === shown ? rounds : 1)
      if (tasks === shown)
        rows.push(placementRow(`${describe(size)}, ${label.toLowerCase()}`, results))
      return { tasks, ...results }
    })
    for (const state of ['cold', 'warm'] as const) {
      const points = measured.map(({ tasks, [state]: results }) => {
        return { size: tasks, cost: (summarise(field(results, 'cpuMs')).median * 1_000) / tasks }
      })
      series.push({ label: `${label}, ${state}`, colour, isDashed: state === 'cold', points })
    }
  }
  writeFileSync(values.plot, plot('CPU time per task (µs)', 'Tasks', series))
  rows.push(
    placementRow(`${describe(STANDARD)}, none of which fit`, coldAndWarm('pending', STANDARD)),
  )
  return markdownTable(rows)
}

function measureCreation(): string {
  const results = repeat(rounds, () => runScenario('create', STANDARD)).flat()
  const empty = field(results, 'emptyMs')
  const row = (name: string, key: string): string[] => {
    const samples = field(results, key)
    return [name, range(samples), range(ratios(samples, empty), '×')]
  }
  const table = markdownTable([
    ['Creating one service', 'CPU time (ms)', 'Ratio'],
    ['In an empty swarm', range(empty), ''],
    row('Beside 3,000 services', 'besideServicesMs'),
    row('Beside 10,000 pending tasks', 'besidePendingMs'),
  ])
  return `${table}\n\nThe longest pause was ${longestPause(results)} ms.`
}

function measureServers(): string {
  if (process.getuid?.() !== 0) return 'The comparison with Nomad was skipped: it requires root.'
  const version = nomadVersion()
  const pairs = repeat(Math.min(rounds, SERVER_ROUNDS_MAX), () => ({
    skein: runScenario('skein', STANDARD),
    nomad: version === undefined ? [] : runScenario('nomad', STANDARD),
  }))
  const skein = pairs.flatMap((pair) => pair.skein)
  const nomad = pairs.flatMap((pair) => pair.nomad)
  const row = (name: string, key: string): string[] => {
    const [ours = [], theirs = []] = [skein, nomad].map((results) =>
      field(results, key).map((milliseconds) => milliseconds / 1_000),
    )
    if (version === undefined) return [name, range(ours), '', '']
    return [name, range(ours), range(theirs), range(ratios(theirs, ours), '×')]
  }
  const table = markdownTable([
    [describe(STANDARD), 'Skein', `Nomad ${version ?? '(skipped)'}`, 'Nomad ÷ Skein'],
    row('CPU time (s)', 'cpuMs'),
    row('Wall time (s)', 'wallMs'),
    ['Longest pause (ms)', longestPause(skein), '', ''],
  ])
  if (version !== undefined) return table
  return `${table}\n\nNomad was not found. Add it to PATH, or set NOMAD to the program's path.`
}

await recordEnvironment([])
const tables = [measurePlacement(), measureCreation(), measureServers()]
process.stdout.write(`\n${tables.join('\n\n')}\n`)
progress(`wrote ${values.plot}`)
