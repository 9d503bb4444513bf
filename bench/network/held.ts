/**
 * Measures how long the IPVS driver's own work blocks the event loop. It runs on this machine
 * against a fake kernel (`fake-kernel.ts`), so time spent waiting for the kernel is excluded.
 * `programming.ts` includes that time, but runs in a guest, where memory is slow.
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
import { LoopMonitor } from './loop-monitor.ts'
import type { LoopStats } from './loop-monitor.ts'
import { BACKENDS, SERVICES, server, servers } from './large-table.ts'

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
  const first: LoopStats[] = []
  const all: LoopStats[] = []
  const changes: LoopStats[] = []
  for (let round = 0; round <= ROUNDS; round += 1) {
    const balancer = await IpvsBalancer.open(components)
    const desired = servers()
    // The first round includes JIT compilation, as a daemon's startup does.
    const stats = await LoopMonitor.during(() => timed(() => balancer.apply(desired)))
    ;(round === 0 ? first : all).push(stats)
    for (let change = 0; change < CHANGES; change += 1) {
      const set = [server(change * 17, 1 + (change % 3))]
      const work = (): Promise<number> => timed(() => balancer.change({ set, removed: [] }))
      changes.push(await LoopMonitor.during(work))
    }
    await balancer.close()
  }
  const row = (label: string, stats: readonly LoopStats[]): string[] => {
    const text = (select: (sample: LoopStats) => number): string =>
      formatRange(summarise(stats.map(select)), 1, '')
    return [label, text(({ ms }) => ms), text(({ lagMs }) => lagMs), text(({ cpuMs }) => cpuMs)]
  }
  const heading = `IPVS driver only, ${SERVICES} services × ${BACKENDS} backends`
  const table = [
    [heading, 'Time (ms)', 'Timer lag (ms)', 'Event loop blocked (ms)'],
    row('Full load, first round', first),
    row('Full load', all),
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
