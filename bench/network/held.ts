/**
 * Measures how long the IPVS driver's own work blocks the event loop. It runs on this machine
 * against a fake kernel (`fake-kernel.ts`), so time spent waiting for the kernel is excluded.
 * `programming.ts` includes that time, but runs in a virtual machine, where memory access is slow.
 *
 * `node bench/network/held.ts`
 */
import { spawnSync } from 'node:child_process'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { IpvsBalancer } from '../../src/network/ipvs/ipvs-balancer.ts'
import { NO_MARKS } from '../../cluster-tests/ipvs/case.ts'
import { markdownTable, formatRange, summarise } from '../statistics.ts'
import { fakeKernel } from './fake-kernel.ts'
import { DAEMON_OPTIONS } from './daemon-options.ts'
import { LoopMonitor, type LoopStats } from './loop-monitor.ts'
import { BACKENDS, SERVICES, buildServer, buildServers } from './large-table.ts'

const CHILD_VARIABLE = 'SKEIN_BENCH_INSIDE'
const ROUNDS = 10
const CHANGES = 40

async function timed(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  await work()
  return performance.now() - startMs
}

async function runBenchmark(): Promise<void> {
  const components = {
    native: fakeKernel(),
    clock: systemClock,
    log: silentLogger,
    marks: NO_MARKS,
  }
  const firstLoad: LoopStats[] = []
  const laterLoads: LoopStats[] = []
  const changes: LoopStats[] = []
  for (let round = 0; round <= ROUNDS; round += 1) {
    const balancer = await IpvsBalancer.open(components)
    const desired = buildServers()
    // The first round includes JIT compilation, as a daemon's startup does.
    const stats = await LoopMonitor.during(() => timed(() => balancer.apply(desired)))
    ;(round === 0 ? firstLoad : laterLoads).push(stats)
    for (let change = 0; change < CHANGES; change += 1) {
      const set = [buildServer(change * 17, 1 + (change % 3))]
      const work = (): Promise<number> => timed(() => balancer.change({ set, removed: [] }))
      changes.push(await LoopMonitor.during(work))
    }
    await balancer.close()
  }
  const row = (label: string, stats: readonly LoopStats[]): string[] => {
    const formatCell = (select: (sample: LoopStats) => number): string =>
      formatRange(summarise(stats.map(select)), 1, '')
    return [
      label,
      formatCell(({ ms }) => ms),
      formatCell(({ lagMs }) => lagMs),
      formatCell(({ cpuMs }) => cpuMs),
    ]
  }
  const heading = `IPVS driver only, ${SERVICES} services × ${BACKENDS} backends`
  const table = [
    [heading, 'Time (ms)', 'Timer lag (ms)', 'Event loop blocked (ms)'],
    row('Full load, first round', firstLoad),
    row('Full load', laterLoads),
    row('Changing one backend', changes),
  ]
  process.stdout.write(`${markdownTable(table)}\n`)
}

if (process.env[CHILD_VARIABLE] === '1') await runBenchmark()
else {
  const { status } = spawnSync(process.execPath, [...DAEMON_OPTIONS, import.meta.filename], {
    stdio: 'inherit',
    env: { ...process.env, [CHILD_VARIABLE]: '1' },
  })
  process.exitCode = status ?? 1
}
