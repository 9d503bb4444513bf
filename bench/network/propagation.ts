/**
 * Times each change from its commit in the store until it reaches the kernel, for 1,000 services
 * with 10 backends each. The daemon's reconcilers, data plane and drivers run in a network
 * namespace. The benchmark also reports how long the event loop is blocked, both as wall time
 * between two turns and as this thread's CPU time, which other load does not affect.
 *
 * `node bench/network/propagation.ts [host] [uml] [qemu] [--services 1000] [--changes 100]`
 */
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { guestUnavailableReason, runInGuest } from '../../cluster-tests/guest/run-in-guest.ts'
import { markdownTable, formatRange, summarise } from '../statistics.ts'
import { GUEST_TIMEOUT_MS } from './guest-timeout.ts'
import { LoopMonitor, type LoopStats } from './loop-monitor.ts'
import { PropagationFixture, type KernelKind } from './propagation-fixture.ts'
import { DAEMON_OPTIONS } from './daemon-options.ts'

const IN_GUEST_VARIABLE = 'SKEIN_BENCH_INSIDE'
/** Number of changes that warm up the JIT compiler. They are excluded from the results. */
const WARM_UP = 60
/** Number of full resyncs to measure. */
const RESYNCS = 5

interface Plan {
  readonly kernels: readonly KernelKind[]
  readonly services: number
  readonly changes: number
}

function parsePlan(): Plan {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      services: { type: 'string', default: '1000' },
      changes: { type: 'string', default: '100' },
    },
  })
  const kernels = positionals.length > 0 ? positionals : ['host']
  return {
    kernels: kernels.map(parseKernel),
    services: Number(values.services),
    changes: Number(values.changes),
  }
}

function parseKernel(name: string): KernelKind {
  if (name === 'host' || name === 'uml' || name === 'qemu') return name
  throw new Error(`kernel must be host, uml or qemu, got "${name}"`)
}

type Rows = Map<string, LoopStats[]>

async function runBenchmark(kernel: KernelKind, plan: Plan): Promise<void> {
  const rows: Rows = new Map()
  const time = async (label: string, work: () => Promise<number>): Promise<void> => {
    const stats = await LoopMonitor.during(work)
    rows.set(label, [...(rows.get(label) ?? []), stats])
  }
  for (let round = 0; round < 2; round += 1) {
    const fixture = await PropagationFixture.create(kernel, plan.services)
    // Round 0 is a warm-up.
    if (round === 0) rows.clear()
    await time('Initial programming', () => fixture.start())
    if (round === 1) for (let n = 0; n < WARM_UP; n += 1) await fixture.changeWeight(n)
    for (let n = 0; n < plan.changes; n += 1) {
      await time('One backend drains', () => fixture.changeWeight(n))
      await time('One backend is replaced', () => fixture.replaceBackend(n))
      await time('One service is added or removed', () => fixture.toggleService())
      await time('No-op task status update', () => fixture.report(n))
    }
    for (let n = 0; n < RESYNCS; n += 1) await time('Full resync', () => fixture.check())
    await fixture.close()
    if (round === 0) rows.clear()
  }
  report(kernel, plan, rows)
}

function report(kernel: KernelKind, plan: Plan, rows: Rows): void {
  const heading = `${kernel}, ${plan.services} services × 10 backends`
  const table = [[heading, 'Time (ms)', 'Timer lag (ms)', 'Event loop blocked (ms)']]
  for (const [label, stats] of rows) {
    const text = (select: (sample: LoopStats) => number): string =>
      formatRange(summarise(stats.map(select)), 1, '')
    table.push([
      label,
      text(({ ms }) => ms),
      text(({ lagMs }) => lagMs),
      text(({ cpuMs }) => cpuMs),
    ])
  }
  process.stdout.write(`${markdownTable(table)}\n\n`)
}

async function launch(kernel: KernelKind, plan: Plan): Promise<void> {
  if (kernel === 'host') return runBenchmark(kernel, plan)
  const reason = guestUnavailableReason(kernel)
  if (reason !== undefined) throw new Error(reason)
  const program = join(import.meta.dirname, 'propagation.ts')
  const numbers = ['--services', String(plan.services), '--changes', String(plan.changes)]
  const { status, stdout, stderr } = await runInGuest({
    tier: kernel,
    command: [process.execPath, ...DAEMON_OPTIONS, program, kernel, ...numbers],
    environment: { [IN_GUEST_VARIABLE]: '1' },
    timeoutMs: GUEST_TIMEOUT_MS,
  })
  process.stdout.write(stdout)
  process.stderr.write(stderr)
  if (status !== 0) throw new Error(`${kernel}: exited with code ${status}`)
}

const plan = parsePlan()
for (const kernel of plan.kernels) {
  await (process.env[IN_GUEST_VARIABLE] === '1' ? runBenchmark(kernel, plan) : launch(kernel, plan))
}
