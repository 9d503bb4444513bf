/**
 * Runs one scenario and prints a JSON line for each round. Every round uses a new swarm. The first
 * runs on code that V8 has not optimised yet.
 */
import { mkdtempDisposableSync } from 'node:fs'
import { networkInterfaces, tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import type { Cost } from './cost.ts'
import { placeWithSkein } from './manager.ts'
import { placeWithNomad } from './nomad.ts'
import { createOne, leavePending, place } from './scenarios.ts'
import { CONSTRAINED, PLAIN, type Size } from './workloads.ts'

const USAGE = `Usage: node bench/scheduler/scenario.ts SCENARIO [--tasks N] [--nodes N] [--rounds N]

  plain     Place tasks without constraints
  spread    Place tasks with constraints, reservations and a spread preference
  pending   Create tasks that fit on no node
  create    Create one service in an empty swarm, next to --services N others, and next to
            --tasks N pending tasks, --samples N times each
  skein     Place tasks with a real daemon, which has Raft on disk
  nomad     Place tasks with a Nomad server

The last two start a new server for each round. Run them as root, in a new network namespace.`

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    tasks: { type: 'string', default: '10000' },
    nodes: { type: 'string', default: '1000' },
    rounds: { type: 'string', default: '1' },
    services: { type: 'string', default: '3000' },
    samples: { type: 'string', default: '100' },
  },
})

function count(name: keyof typeof values): number {
  const value = Number(values[name])
  if (Number.isInteger(value) && value > 0) return value
  throw new Error(`--${name} must be a positive integer`)
}

const size: Size = { tasks: count('tasks'), nodes: count('nodes') }

function withRate(cost: Pick<Cost, 'cpuMs'>): object {
  return { tasksPerCpuSecond: Math.round((size.tasks / cost.cpuMs) * 1_000), ...cost }
}

async function placeOnDisk(
  placeWith: (directory: string, size: Size) => Promise<Pick<Cost, 'cpuMs'>>,
): Promise<object> {
  if (Object.keys(networkInterfaces()).some((name) => name !== 'lo')) {
    throw new Error('run this scenario in a new network namespace with only a loopback interface')
  }
  using directory = mkdtempDisposableSync(join(tmpdir(), 'skein-bench-'))
  return withRate(await placeWith(directory.path, size))
}

const SCENARIOS: Readonly<Record<string, () => Promise<object>>> = {
  plain: async () => withRate(await place(size, PLAIN)),
  spread: async () => withRate(await place(size, CONSTRAINED)),
  pending: async () => withRate(await leavePending(size)),
  create: () => createOne({ ...size, services: count('services'), samples: count('samples') }),
  skein: () => placeOnDisk(placeWithSkein),
  nomad: () => placeOnDisk(placeWithNomad),
}

function rounded(_key: string, value: unknown): unknown {
  return typeof value === 'number' ? Number(value.toFixed(3)) : value
}

const [scenario = ''] = positionals
const run = SCENARIOS[scenario]
if (run === undefined) {
  process.stderr.write(`${USAGE}\n`)
  process.exit(2)
}
for (let round = 1; round <= count('rounds'); round += 1) {
  const line = JSON.stringify({ scenario, ...size, round, ...(await run()) }, rounded)
  process.stdout.write(`${line}\n`)
}
