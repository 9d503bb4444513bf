/**
 * Compares raft-ts with etcd: `node bench/raft/run.ts [--quick] [--rounds N] [--seconds N] …`. All
 * clusters run throughout. They take turns to receive load for a fixed time (a window), and each
 * round yields a ratio. Prints one JSON line per measurement and then the tables. See
 * bench/README.md.
 */
import { spawnSync } from 'node:child_process'
import { parseArgs } from 'node:util'
import { markdownTable, summarise } from '../statistics.ts'
import { Generator } from './generator.ts'
import type { LoopResult, TransferResult } from './load.ts'
import { etcdVersion, SIDES, Side, type SideName } from './sides.ts'

const { values: options } = parseArgs({
  options: {
    idle: { type: 'string' },
    quick: { type: 'boolean', default: false },
    sides: { type: 'string', default: SIDES.join() },
    rounds: { type: 'string' },
    seconds: { type: 'string' },
    'in-flight': { type: 'string' },
    reads: { type: 'string', default: '64' },
    failovers: { type: 'string' },
    transfers: { type: 'string' },
    entries: { type: 'string', default: '0' },
    'fsync-ms': { type: 'string', default: '0' },
    'snapshot-threshold': { type: 'string', default: '20000' },
    profile: { type: 'string' },
  },
})
const { quick } = options
if (options.idle !== undefined) {
  const idle = new URL('idle.ts', import.meta.url).pathname
  const { status } = spawnSync(process.execPath, [idle, '--seconds', options.idle], {
    stdio: 'inherit',
  })
  process.exit(status ?? 1)
}
const rounds = Number(options.rounds ?? (quick ? 2 : 5))
const windowMs = Number(options.seconds ?? (quick ? 1 : 3)) * 1000
const warmUpMs = quick ? 300 : 700
/** Load that every cluster receives first, so that the servers are measured in a steady state. */
const WARM_UP_LOAD = { inFlight: 64, ms: quick ? 500 : 6_000 } as const
/**
 * A window is repeated if other load exceeds this many cores, for up to `ATTEMPTS_MAX` attempts.
 */
const OTHER_LOAD_CORES_MAX = 0.3
const ATTEMPTS_MAX = 4
const inFlights = (options['in-flight'] ?? (quick ? '16,256' : '1,16,64,256'))
  .split(',')
  .map(Number)
const failovers = Number(options.failovers ?? (quick ? 1 : 5))
/** etcd needs over a second for each failover, and only its median is compared. */
const ETCD_FAILOVERS_MAX = 11
const transfers = Number(options.transfers ?? (quick ? 1 : 3))
const names = SIDES.filter((name) => options.sides.split(',').includes(name))

const progress = (text: string): void => void process.stderr.write(`${text}\n`)
const record = (line: object): void => void process.stdout.write(`${JSON.stringify(line)}\n`)

type Kind = 'put' | 'get'
type Windows = Map<string, Map<SideName, LoopResult[]>>

async function measureLoops(generator: Generator, sides: readonly Side[]): Promise<Windows> {
  const plans = [
    ...inFlights.map((inFlight) => ({ kind: 'put' as Kind, inFlight })),
    ...(options.reads === '0' ? [] : [{ kind: 'get' as Kind, inFlight: Number(options.reads) }]),
  ]
  const windows: Windows = new Map()
  if (rounds === 0) return windows
  await warmUp(generator, sides)
  for (const { kind, inFlight } of plans) {
    const results = new Map<SideName, LoopResult[]>(sides.map(({ name }) => [name, []]))
    windows.set(`${kind} ${inFlight}`, results)
    for (let round = 1; round <= rounds; round += 1) {
      for (const side of round % 2 === 1 ? sides : sides.toReversed()) {
        const result = await measureWindow(generator, side, { kind, inFlight })
        results.get(side.name)?.push(result)
        record({ measure: kind, inFlight, side: side.name, round, ...result })
      }
    }
    progress(`${kind} ${inFlight} in flight: done`)
  }
  return windows
}

/**
 * Measures one window, and repeats it if other processes used too much CPU time. If that happens in
 * every attempt, returns the last result.
 */
async function measureWindow(
  generator: Generator,
  side: Side,
  plan: { readonly kind: Kind; readonly inFlight: number },
): Promise<LoopResult> {
  for (let attempt = 1; ; attempt += 1) {
    const leader = await findLeader(generator, side)
    const { target, pids } = side
    const command = { type: 'loop', target, leader, ...plan, warmUpMs, windowMs, pids } as const
    const result = await generator.run<LoopResult>(command)
    if (result.foreignCores <= OTHER_LOAD_CORES_MAX || attempt === ATTEMPTS_MAX) return result
    progress(
      `${side.name}: other load used ${result.foreignCores.toFixed(1)} cores; repeating the window`,
    )
  }
}

/** Warms up the JIT compilers and caches of every cluster. */
async function warmUp(generator: Generator, sides: readonly Side[]): Promise<void> {
  for (const side of sides) {
    const leader = await findLeader(generator, side)
    const { target, pids } = side
    const { inFlight, ms } = WARM_UP_LOAD
    const command = { type: 'loop', target, leader, kind: 'put', inFlight, warmUpMs: 0 } as const
    await generator.run<LoopResult>({ ...command, windowMs: ms, pids })
  }
}

function findLeader(generator: Generator, { target }: Side): Promise<number> {
  return generator.run<number>({ type: 'leader', target })
}

async function measureFailover(generator: Generator, side: Side, times: number): Promise<number[]> {
  const results: number[] = []
  for (let n = 0; n < times; n += 1) {
    const leader = await findLeader(generator, side)
    const pid = side.pids[leader] ?? 0
    const { target } = side
    const tookMs = await generator.run<number>({ type: 'failover', target, leader, pid })
    await side.waitForExit(leader)
    await side.startServer(leader, false)
    await findLeader(generator, side)
    results.push(tookMs)
    record({ measure: 'failover', side: side.name, tookMs })
  }
  return results
}

async function measureTransfer(
  generator: Generator,
  side: Side,
  times: number,
): Promise<TransferResult[]> {
  const results: TransferResult[] = []
  for (let n = 0; n < times; n += 1) {
    const leader = await findLeader(generator, side)
    const { target } = side
    const to = (leader + 1) % target.ports.length
    const result = await generator.run<TransferResult>({ type: 'transfer', target, leader, to })
    results.push(result)
    record({ measure: 'transfer', side: side.name, ...result })
  }
  return results
}

async function fill(generator: Generator, side: Side, entries: number): Promise<void> {
  const leader = await findLeader(generator, side)
  const { target } = side
  const failures = await generator.run<number>({ type: 'fill', target, leader, count: entries })
  record({ measure: 'memory', side: side.name, entries, failures, mebibytes: side.memory() })
}

const formatSummary = (values: readonly number[], digits: number): string => {
  if (values.length === 0) return '–'
  const { median, min, max } = summarise(values)
  return `${median.toFixed(digits)} (${min.toFixed(digits)}–${max.toFixed(digits)})`
}

function formatRatiosToEtcd(
  results: ReadonlyMap<SideName, readonly LoopResult[]>,
  name: SideName,
  value: (result: LoopResult) => number,
): string {
  const base = results.get('etcd')
  if (name === 'etcd' || base === undefined) return ''
  const samples = results.get(name) ?? []
  return formatSummary(
    samples.flatMap((result, n) => (base[n] === undefined ? [] : [value(result) / value(base[n])])),
    2,
  )
}

/** Compares each side's 99th percentile with the median of the first side, which is etcd. */
function failoverTailRow([etcd = [], ...others]: readonly (readonly number[])[]): string[] {
  const cells = others.map((times) => {
    const p99Ms = times.toSorted((a, b) => a - b)[Math.ceil(0.99 * times.length) - 1] ?? 0
    return `${p99Ms.toFixed(0)} (${(p99Ms / summarise(etcd).median).toFixed(2)}×)`
  })
  return ["p99 of failovers (ms, and × etcd's median)", '', ...cells]
}

function loopTable(windows: Windows): string {
  const heading = [
    'Load',
    'System',
    'Requests/s',
    '× etcd',
    'p50 latency (ms)',
    '× etcd',
    'p99 latency (ms)',
    '× etcd',
    'CPU per request (µs)',
    'Client CPU (cores)',
  ]
  const rows = [...windows].flatMap(([load, results]) =>
    names.map((name) => {
      const samples = results.get(name) ?? []
      const column = (value: (result: LoopResult) => number, digits: number): string =>
        formatSummary(samples.map(value), digits)
      return [
        load,
        name,
        column(({ perSecond }) => perSecond, 0),
        formatRatiosToEtcd(results, name, ({ perSecond }) => perSecond),
        column(({ p50Ms }) => p50Ms, 2),
        formatRatiosToEtcd(results, name, ({ p50Ms }) => p50Ms),
        column(({ p99Ms }) => p99Ms, 1),
        formatRatiosToEtcd(results, name, ({ p99Ms }) => p99Ms),
        column(({ serverMicros }) => serverMicros, 0),
        column(({ clientShare }) => clientShare, 2),
      ]
    }),
  )
  return markdownTable([heading, ...rows])
}

if (names.includes('etcd')) record({ measure: 'version', side: 'etcd', version: etcdVersion() })
const started: Side[] = []
try {
  for (const name of names) {
    const sideOptions = {
      fsyncMs: Number(options['fsync-ms']),
      snapshotThreshold: Number(options['snapshot-threshold']),
      profile: options.profile,
    }
    started.push(await Side.start(name, sideOptions))
  }
  await using generator = new Generator()
  for (const side of started) await findLeader(generator, side)
  const summaryRows: string[][] = [['', ...names]]
  const addMemoryRow = (when: string): void => {
    const cells = started.map((side) => formatSummary(side.memory(), 0))
    summaryRows.push([`Memory per server ${when} (MiB)`, ...cells])
  }
  addMemoryRow('before the run')
  const windows = await measureLoops(generator, started)
  addMemoryRow('after the run')
  const transferResults: TransferResult[][] = []
  for (const side of started)
    transferResults.push(await measureTransfer(generator, side, transfers))
  summaryRows.push([
    'Write gap in a leadership transfer (ms)',
    ...transferResults.map((results) =>
      formatSummary(
        results.map(({ gapMs }) => gapMs),
        1,
      ),
    ),
  ])
  summaryRows.push([
    'Failed writes in those transfers',
    ...transferResults.map((results) =>
      String(results.reduce((sum, { failures }) => sum + failures, 0)),
    ),
  ])
  const failoverTimes: number[][] = []
  for (const side of started) {
    const times = side.name === 'etcd' ? Math.min(failovers, ETCD_FAILOVERS_MAX) : failovers
    failoverTimes.push(await measureFailover(generator, side, times))
  }
  summaryRows.push(['Failover (ms)', ...failoverTimes.map((results) => formatSummary(results, 0))])
  if (names[0] === 'etcd' && failovers > 0) summaryRows.push(failoverTailRow(failoverTimes))
  const entries = Number(options.entries)
  if (entries > 0) {
    for (const side of started) await fill(generator, side, entries)
    addMemoryRow(`after ${entries} more entries`)
  }
  process.stdout.write(`\n${loopTable(windows)}\n\n${markdownTable(summaryRows)}\n`)
} finally {
  for (const side of started) await side[Symbol.asyncDispose]()
}
