/**
 * Measures how fast IPVS is programmed. It compares the driver with `ipvsadm -R` for 1,000 services
 * with 10 backends each, times a change to one backend at that size, and records the event loop's
 * lag. The driver and `ipvsadm` alternate within one boot of a guest kernel, so the ratio does not
 * depend on the machine.
 *
 * `node bench/network/programming.ts [uml|qemu]`
 */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { IpvsBalancer } from '../../src/network/ipvs/ipvs-balancer.ts'
import { loadNative, type Native } from '../../src/host/addon.ts'
import type { BalancerFailure } from '../../src/network/interfaces.ts'
import type { GuestKind } from '../../cluster-tests/guest/guest-run.ts'
import { guestUnavailableReason, runInGuest } from '../../cluster-tests/guest/run-in-guest.ts'
import { NO_MARKS, freshNamespace } from '../../cluster-tests/ipvs/case.ts'
import { markdownTable, formatRange, summarise } from '../statistics.ts'
import { DAEMON_OPTIONS } from './daemon-options.ts'
import { GUEST_TIMEOUT_MS } from './guest-timeout.ts'
import { BACKENDS, SERVICES, buildServer, buildServers } from './large-table.ts'

const ROUNDS = 5
const CHANGES = 40
const TICK_MS = 2
const IN_GUEST_VARIABLE = 'SKEIN_BENCH_INSIDE'

/** Renders the table from `buildServers` as input for `ipvsadm -R`. */
function buildRestoreScript(): string {
  const lines = buildServers().flatMap(({ address, backends }) => {
    const [a = 0, b = 0, c = 0, d = 0] = address.split('.').map(Number)
    const mark = a * 2 ** 24 + b * 2 ** 16 + c * 2 ** 8 + d
    const backendLines = backends.map(
      (backend) => `-a -f ${mark} -r ${backend.address}:0 -m -w ${backend.weight}`,
    )
    return [`-A -f ${mark} -s wrr`, ...backendLines]
  })
  return `${lines.join('\n')}\n`
}

/** Returns the duration of `work` and the longest delay of a timer during it. */
async function lagDuring(work: () => Promise<unknown>): Promise<{ ms: number; lagMs: number }> {
  let lagMs = 0
  let lastMs = performance.now()
  const timer = setInterval(() => {
    const nowMs = performance.now()
    lagMs = Math.max(lagMs, nowMs - lastMs - TICK_MS)
    lastMs = nowMs
  }, TICK_MS)
  const startMs = performance.now()
  await work()
  const ms = performance.now() - startMs
  // Include the interval since the last tick.
  await new Promise((resolve) => {
    setImmediate(resolve)
  })
  lagMs = Math.max(lagMs, performance.now() - lastMs - TICK_MS)
  clearInterval(timer)
  return { ms, lagMs }
}

function timeIpvsadm(): number {
  const netns = freshNamespace()
  const input = buildRestoreScript()
  const startMs = performance.now()
  execFileSync('nsenter', [`--net=${netns}`, 'ipvsadm', '-R'], { input })
  return performance.now() - startMs
}

function openBalancer(native: Native, netns: string): Promise<IpvsBalancer> {
  const components = { native, clock: systemClock, log: silentLogger, marks: NO_MARKS }
  return IpvsBalancer.open(components, { netns })
}

async function assertApplied(applying: Promise<readonly BalancerFailure[]>): Promise<void> {
  const failures = await applying
  if (failures.length > 0) throw new Error(JSON.stringify(failures[0]))
}

async function runBenchmark(): Promise<void> {
  const load = loadNative()
  if (load.type === 'absent') throw new Error(load.reason)
  const durations = { driver: [] as number[], ipvsadm: [] as number[], change: [] as number[] }
  const lags = {
    all: [] as number[],
    change: [] as number[],
    check: [] as number[],
    nothing: [] as number[],
  }
  for (let round = 0; round <= ROUNDS; round += 1) {
    const netns = freshNamespace()
    const balancer = await openBalancer(load.native, netns)
    const desired = buildServers()
    const fullLoad = await lagDuring(() => assertApplied(balancer.apply(desired)))
    const idle = await lagDuring(() => sleep(fullLoad.ms))
    const ipvsadmMs = timeIpvsadm()
    for (let change = 0; change < CHANGES; change += 1) {
      const set = [buildServer(change * 17, 1 + (change % 3))]
      const single = await lagDuring(() => assertApplied(balancer.change({ set, removed: [] })))
      if (round === 0) continue
      durations.change.push(single.ms)
      lags.change.push(single.lagMs)
    }
    const check = await lagDuring(() => balancer.check())
    await balancer.close()
    // Round 0 is a warm-up.
    if (round === 0) continue
    durations.driver.push(fullLoad.ms)
    durations.ipvsadm.push(ipvsadmMs)
    lags.all.push(fullLoad.lagMs)
    lags.check.push(check.lagMs)
    lags.nothing.push(idle.lagMs)
  }
  report(durations, lags)
}

type Series = Readonly<Record<string, readonly number[]>>

function report(durations: Series, lags: Series): void {
  const { driver = [], ipvsadm: ipvsadmMs = [], change = [] } = durations
  const row = (label: string, values: readonly number[], unit = 'ms'): string[] => [
    label,
    formatRange(summarise(values), 1, unit),
  ]
  const ratios = driver.map((ms, index) => ms / (ipvsadmMs[index] ?? NaN))
  const table = [
    [`${SERVICES} services × ${BACKENDS} backends, ${ROUNDS} rounds`, 'median (min–max)'],
    row('Full load with the driver', driver),
    row('Full load with `ipvsadm -R`', ipvsadmMs),
    row('Driver ÷ ipvsadm', ratios, ''),
    row('Changing one backend', change),
    row('Timer lag: full load', lags['all'] ?? []),
    row('Timer lag: one change', lags['change'] ?? []),
    row('Timer lag: full comparison', lags['check'] ?? []),
    row('Timer lag: idle for as long as a full load', lags['nothing'] ?? []),
  ]
  process.stdout.write(`${markdownTable(table)}\n`)
}

async function launch(tier: GuestKind): Promise<void> {
  const unavailableReason = guestUnavailableReason(tier)
  if (unavailableReason !== undefined) throw new Error(unavailableReason)
  const command = [process.execPath, ...DAEMON_OPTIONS, join(import.meta.dirname, 'programming.ts')]
  const { status, stdout, stderr } = await runInGuest({
    tier,
    command,
    environment: { [IN_GUEST_VARIABLE]: '1' },
    timeoutMs: GUEST_TIMEOUT_MS,
  })
  process.stdout.write(stdout)
  process.stderr.write(stderr)
  process.exitCode = status
}

if (process.env[IN_GUEST_VARIABLE] === '1') await runBenchmark()
else await launch(process.argv[2] === 'qemu' ? 'qemu' : 'uml')
