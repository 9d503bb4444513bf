/**
 * Grows a swarm of real daemons, and measures at several sizes what a worker and the leader use
 * while idle and for one more join. At the largest size it runs a global service and kills the
 * leader. The daemons run in network namespaces, so this requires root.
 *
 * `node bench/nodes/run.ts [--sizes 5,20,40,60] [--rest 120] [--seconds 60] [--program FILE]
 * [--plots DIRECTORY] [--profile DIRECTORY]`
 */
import { writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { IMAGE } from '../../cluster-tests/harness/swarm.ts'
import { SKEIN, skeinOk } from '../../scripts/daemon-process.ts'
import { plot } from '../plot.ts'
import { markdownTable, summarise } from '../statistics.ts'
import { GrowingSwarm, MANAGERS, type Usage } from './growing-swarm.ts'
import { CREATE_GLOBAL, ELECTED, formatRollout, rollOut, untilRunning } from './rollout.ts'

/** A join is measured for this long, to include its aftermath. Idle use is then subtracted. */
const JOIN_SECONDS = 5
/** Number of joins measured at each size. */
const JOINS_MEASURED = 3

const { values } = parseArgs({
  options: {
    sizes: { type: 'string', default: '5,20,40,60' },
    // V8 compiles code and releases memory in the first minutes of idleness.
    rest: { type: 'string', default: '120' },
    seconds: { type: 'string', default: '60' },
    program: { type: 'string', default: SKEIN },
    plots: { type: 'string', default: import.meta.dirname },
    profile: { type: 'string' },
  },
})
const sizes = values.sizes.split(',').map(Number)
const seconds = Number(values.seconds)

/** The costs of one kind of node at one size. */
interface Costs {
  readonly bytesPerSecond: number
  readonly cpuMsPerSecond: number
  readonly joinCpuMs: number
}

interface Result {
  readonly size: number
  readonly worker: Costs
  readonly leader: Costs
}

function progress(text: string): void {
  process.stderr.write(`${new Date().toISOString().slice(11, 19)} ${text}\n`)
}

function median(usages: readonly Usage[], field: 'cpuMs' | 'bytes'): number {
  return summarise(usages.map((usage) => usage[field])).median
}

/** Adds a few workers, and returns what the existing nodes used during each join. */
async function measureJoins(growing: GrowingSwarm): Promise<Usage[]> {
  const settled = growing.members
  const usages: Usage[] = []
  for (let i = 0; i < JOINS_MEASURED; i++) {
    await growing.startNext()
    usages.push(...(await growing.measure(JOIN_SECONDS, () => growing.joinNext())))
  }
  // The workers that were just added are still starting up.
  return usages.filter(({ daemon }) => settled.includes(daemon))
}

async function measureSize(growing: GrowingSwarm, size: number): Promise<Result> {
  await growing.growTo(size)
  await sleep(1_000 * Number(values.rest))
  const idle = await growing.measure(seconds)
  const joins = await measureJoins(growing)
  const leader = await growing.swarm.leader(growing.members.slice(0, MANAGERS))
  const workers = growing.members.slice(MANAGERS)
  const costsOf = (isIncluded: (usage: Usage) => boolean): Costs => {
    const cpuMsPerSecond = median(idle.filter(isIncluded), 'cpuMs') / seconds
    return {
      bytesPerSecond: median(idle.filter(isIncluded), 'bytes') / seconds,
      cpuMsPerSecond,
      joinCpuMs: median(joins.filter(isIncluded), 'cpuMs') - JOIN_SECONDS * cpuMsPerSecond,
    }
  }
  return {
    size,
    worker: costsOf(({ daemon }) => workers.includes(daemon)),
    leader: costsOf(({ daemon }) => daemon === leader),
  }
}

/** Runs a global service, kills the leader, and has the new leader start another service. */
async function surviveLeaderDeath(growing: GrowingSwarm): Promise<string> {
  const { swarm, members } = growing
  const managers = members.slice(0, MANAGERS)
  const rollout = await rollOut(growing)
  progress('the service is running')
  const leader = await swarm.leader(managers)
  const killedMs = performance.now()
  await swarm.cutPower(leader)
  const successor = await swarm.leader(managers.filter((daemon) => daemon !== leader))
  await skeinOk(successor, ...CREATE_GLOBAL, 'after', IMAGE)
  const recoveredMs = performance.now()
  // The dead node keeps its task of the first service, because it might only be cut off.
  await untilRunning(growing, successor, 2 * members.length - 1)
  const changes = growing.countLogLines(ELECTED) - 1
  if (changes !== 1) process.exitCode = 1
  return [
    `${formatRollout(rollout)}\n`,
    `A new leader accepted a write after ${((recoveredMs - killedMs) / 1_000).toFixed(1)} s.`,
    `Leader changes, including the one for the killed leader: ${changes}.`,
  ].join('\n')
}

function formatTable(results: readonly Result[]): string {
  const row = (label: string, digits: number, read: (result: Result) => number): string[] => [
    label,
    ...results.map((result) => read(result).toFixed(digits)),
  ]
  const rows = (['worker', 'leader'] as const).flatMap((kind) => [
    row(`Idle ${kind}, traffic (kB/s)`, 2, (result) => result[kind].bytesPerSecond / 1_000),
    row(`Idle ${kind}, CPU (ms/s)`, 2, (result) => result[kind].cpuMsPerSecond),
    row(`One join, CPU of the ${kind} (ms)`, 0, (result) => result[kind].joinCpuMs),
  ])
  return markdownTable([row('Nodes', 0, ({ size }) => size), ...rows])
}

function writePlot(results: readonly Result[], name: string, title: string, field: keyof Costs) {
  const line = (kind: 'worker' | 'leader', label: string, colour: string) => ({
    label,
    colour,
    isDashed: false,
    points: results.map((result) => ({ size: result.size, cost: result[kind][field] })),
  })
  const series = [line('worker', 'Worker', '#1f77b4'), line('leader', 'Leader', '#d62728')]
  writeFileSync(join(values.plots, name), plot(title, 'Nodes', series))
}

/** Only the first manager and the first worker are profiled, because sampling costs CPU time. */
const isProfiled = (index: number): boolean =>
  values.profile !== undefined && (index === 0 || index === MANAGERS)
const profiling = { NODE_OPTIONS: `--cpu-prof --cpu-prof-dir=${values.profile}` }
const program = { command: [resolve(values.program)], flags: ['--isolation', 'copy'] }
await using growing = new GrowingSwarm(Math.max(...sizes) + JOINS_MEASURED, (index) => ({
  program,
  env: isProfiled(index) ? profiling : {},
}))
await growing.startManagers()
const results: Result[] = []
for (const size of sizes) {
  results.push(await measureSize(growing, size))
  progress(JSON.stringify(results.at(-1)))
}
process.stdout.write(`${formatTable(results)}\n\n`)
writePlot(results, 'idle-traffic.svg', 'Idle traffic (bytes/s)', 'bytesPerSecond')
writePlot(results, 'idle-cpu.svg', 'Idle CPU time (ms/s)', 'cpuMsPerSecond')
// A profile is only written when its daemon exits normally.
if (values.profile === undefined) process.stdout.write(`${await surviveLeaderDeath(growing)}\n`)
else await Promise.all(growing.members.map((daemon) => daemon.kill('SIGTERM')))
