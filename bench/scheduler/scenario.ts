/**
 * Runs one scenario in this process and prints a JSON line for each round. Every round uses a new
 * swarm. The first runs on code that V8 has not optimised yet.
 */
import { parseArgs } from 'node:util'
import type { Cost } from './cost.ts'
import { createOne, leavePending, place, type Size } from './scenarios.ts'
import { CONSTRAINED, PLAIN } from './workloads.ts'

const USAGE = `Usage: node bench/scheduler/scenario.ts SCENARIO [--tasks N] [--nodes N] [--rounds N]

  plain     Place tasks without constraints
  spread    Place tasks with constraints, reservations and a spread preference
  pending   Create tasks that fit on no node
  create    Create one service in an empty swarm, beside --services N others, and beside
            --tasks N pending tasks, --samples N times each`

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

function withRate(cost: Cost): object {
  return { tasksPerCpuSecond: Math.round((size.tasks / cost.cpuMs) * 1_000), ...cost }
}

const SCENARIOS: Readonly<Record<string, () => Promise<object>>> = {
  plain: async () => withRate(await place(size, PLAIN)),
  spread: async () => withRate(await place(size, CONSTRAINED)),
  pending: async () => withRate(await leavePending(size)),
  create: () => createOne({ ...size, services: count('services'), samples: count('samples') }),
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
