/**
 * Measures requests per second and p99 latency through each balancer, relative to direct requests.
 * It runs on this machine's kernel or in a guest kernel that has IPVS. The paths alternate within
 * each round, and each round yields a ratio.
 *
 * `node bench/network/throughput.ts [host] [uml] [qemu] [--rounds 5] [--seconds 2] [--connections 16]`
 */
import { execFileSync } from 'node:child_process'
import { parseArgs } from 'node:util'
import { guestUnavailableReason, runInGuest } from '../../cluster-tests/guest/run-in-guest.ts'
import { markdownTable, formatRange, summarise } from '../statistics.ts'
import { otherLoadCores, readOtherLoad } from './other-load.ts'
import { GUEST_TIMEOUT_MS } from './guest-timeout.ts'
import { sendLoad, type LoadKind, type LoadResult } from './load.ts'
import { createTestbed, type Testbed } from './testbed.ts'
import { PATHS, RequestPaths, type Kernel, type PathName } from './request-paths.ts'

const IN_GUEST_VARIABLE = 'SKEIN_BENCH_INSIDE'
/** The host and QEMU together cover all drivers. `uml` runs only on request. */
const DEFAULT_KERNELS: readonly Kernel[] = ['host', 'qemu']
const KINDS: readonly LoadKind[] = ['keep-alive', 'new connections']
/** A backend that receives less than this fraction of its fair share fails the benchmark. */
const FAIR_SHARE_MIN = 0.5

interface Plan {
  readonly kernel: Kernel
  readonly rounds: number
  readonly seconds: number
  readonly connections: number
}

interface Measurement extends LoadResult {
  /** CPU time of the balancer process per request, or NaN if the path has no such process. */
  readonly cpuUs: number
}

type Results = Map<string, Measurement[]>

function progress(text: string): void {
  process.stderr.write(`${text}\n`)
}

function parsePlans(): readonly Plan[] {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      rounds: { type: 'string', default: '5' },
      seconds: { type: 'string', default: '2' },
      connections: { type: 'string', default: '16' },
    },
  })
  const rounds = Number(values.rounds)
  const seconds = Number(values.seconds)
  const connections = Number(values.connections)
  const kernels = positionals.length > 0 ? positionals : DEFAULT_KERNELS
  return kernels.map((kernel) => ({ kernel: parseKernel(kernel), rounds, seconds, connections }))
}

function parseKernel(name: string): Kernel {
  if (name === 'host' || name === 'uml' || name === 'qemu') return name
  throw new Error(`kernel must be host, uml or qemu, got "${name}"`)
}

/** Measures one run of the load generator, and checks that every backend received its share. */
async function measure(
  testbed: Testbed,
  paths: RequestPaths,
  task: { readonly plan: Plan; readonly name: PathName; readonly kind: LoadKind },
): Promise<Measurement> {
  const { plan, name, kind } = task
  const path = await paths.openPath(name)
  try {
    const before = await testbed.accepted()
    const { connections, seconds } = plan
    const netns = testbed.topology.clientNetns
    const cpuBeforeMs = path.cpuMs?.() ?? NaN
    const result = await sendLoad({ netns, url: path.url, kind, connections, seconds })
    const after = await testbed.accepted()
    const shares = after.map((count, index) => count - (before[index] ?? 0))
    const total = shares.reduce((sum, count) => sum + count, 0)
    const totalAtLowestShare = name === 'direct' ? total : Math.min(...shares) * shares.length
    // Keep-alive load opens too few connections to judge the distribution.
    if (kind !== 'keep-alive' && totalAtLowestShare < total * FAIR_SHARE_MIN) {
      throw new Error(
        `${name}: uneven distribution; the backends received ${shares.join(', ')} connections`,
      )
    }
    const cpuMs = (path.cpuMs?.() ?? NaN) - cpuBeforeMs
    return { ...result, cpuUs: (cpuMs * 1_000) / (result.perSecond * seconds) }
  } finally {
    await path.close()
  }
}

async function runBenchmark(plan: Plan): Promise<void> {
  const testbed = await createTestbed()
  const paths = await RequestPaths.open(testbed, plan.kernel)
  const results: Results = new Map()
  const loadBefore = readOtherLoad()
  try {
    // The first round warms up the JIT compiler and the neighbour tables.
    await measureRound({ testbed, paths, plan, round: 0, results: new Map() })
    for (let round = 1; round <= plan.rounds; round += 1) {
      await measureRound({ testbed, paths, plan, round, results })
    }
  } finally {
    await paths.close()
    await testbed.remove()
  }
  report(plan, results)
  if (plan.kernel === 'host') reportOtherLoad(otherLoadCores(loadBefore, readOtherLoad()))
}

interface Round {
  readonly testbed: Testbed
  readonly paths: RequestPaths
  readonly plan: Plan
  readonly round: number
  readonly results: Results
}

async function measureRound({ testbed, paths, plan, round, results }: Round): Promise<void> {
  const names = round % 2 === 0 ? PATHS[plan.kernel] : PATHS[plan.kernel].toReversed()
  for (const kind of KINDS) {
    for (const name of names) {
      const result = await measure(testbed, paths, { plan, name, kind })
      progress(`${round} ${kind} ${name} ${JSON.stringify(result)}`)
      const key = `${kind} ${name}`
      results.set(key, [...(results.get(key) ?? []), result])
    }
  }
}

function report(plan: Plan, results: Results): void {
  const rows = [
    [
      'Kernel, load',
      'Balancer',
      'Requests/s',
      'Ratio to direct',
      'p99 latency (ms)',
      'p99 ratio to direct',
      'CPU per request (µs)',
    ],
  ]
  for (const kind of KINDS) {
    const direct = results.get(`${kind} direct`) ?? []
    for (const name of PATHS[plan.kernel]) {
      const samples = results.get(`${kind} ${name}`) ?? []
      const ratio = (select: (result: LoadResult) => number): string => {
        const ratios = samples.map((result, round) => {
          const base = direct[round]
          return base === undefined ? NaN : select(result) / select(base)
        })
        return formatRange(summarise(ratios), 1, '')
      }
      rows.push([
        `${plan.kernel}, ${kind}`,
        name,
        summarise(samples.map(({ perSecond }) => perSecond)).median.toFixed(0),
        ratio(({ perSecond }) => perSecond),
        formatRange(summarise(samples.map(({ p99Ms }) => p99Ms)), 1, ''),
        ratio(({ p99Ms }) => p99Ms),
        name === 'userspace'
          ? formatRange(summarise(samples.map(({ cpuUs }) => cpuUs)), 1, '')
          : '',
      ])
    }
  }
  process.stdout.write(`${markdownTable(rows)}\n`)
}

function reportOtherLoad(cores: number): void {
  process.stdout.write(`\nOther load during the run: ${cores.toFixed(2)} cores.\n\n`)
}

async function launch(plan: Plan): Promise<void> {
  const { kernel } = plan
  if (kernel === 'host') return runBenchmark(plan)
  const unavailableReason = guestUnavailableReason(kernel)
  if (unavailableReason !== undefined) throw new Error(unavailableReason)
  const loadBefore = readOtherLoad()
  const numbers = ['rounds', 'seconds', 'connections'] as const
  const options = numbers.flatMap((name) => [`--${name}`, String(plan[name])])
  const { status, stdout, stderr } = await runInGuest({
    tier: kernel,
    command: [process.execPath, import.meta.filename, kernel, ...options],
    environment: { [IN_GUEST_VARIABLE]: '1' },
    timeoutMs: GUEST_TIMEOUT_MS,
  })
  process.stdout.write(stdout)
  process.stderr.write(stderr)
  reportOtherLoad(otherLoadCores(loadBefore, readOtherLoad()))
  if (status !== 0) throw new Error(`${kernel}: exited with code ${status}`)
}

// Fail early if wrk is not installed.
execFileSync('sh', ['-c', 'command -v wrk'], { stdio: ['ignore', 'ignore', 'inherit'] })
for (const plan of parsePlans()) {
  await (process.env[IN_GUEST_VARIABLE] === '1' ? runBenchmark(plan) : launch(plan))
}
