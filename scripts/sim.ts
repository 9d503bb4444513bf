/**
 * Command-line front end for the Raft simulator.
 *
 *   node scripts/sim.ts [--seeds 1000] [--from 1] [--workers 2]  run many seeds
 *   node scripts/sim.ts --seed 42                                run one; shrink and save a failure
 *   node scripts/sim.ts --trace FILE                             replay a saved run
 *   node scripts/sim.ts --mutation NAME [--seeds 2000]           inject a known bug
 *   node scripts/sim.ts --seed 42 --mutation NAME --save         ... and save the failure
 *   node scripts/sim.ts --mutations [--only A,B] [--seeds 2000]  try all mutations; print a table
 *
 * The exit code is 1 if a run failed or, with `--mutations`, if a mutation survived.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { performance } from 'node:perf_hooks'
import { Worker } from 'node:worker_threads'
import { MUTANTS, findMutant } from '../src/raft/testing/sim/mutants/mutants.ts'
import { installMutant } from '../src/raft/testing/sim/mutants/mutation-loader.ts'
import type { SeedOutcome, WorkerTask } from '../src/raft/testing/sim/sim-worker.ts'
import type { Script } from '../src/raft/testing/sim/simulation.ts'
import { exitWithUsage, HELP, parseCommandLine } from './usage.ts'
import type { Mutant } from '../src/raft/testing/sim/mutants/mutant.ts'

const WORKER = new URL('../src/raft/testing/sim/sim-worker.ts', import.meta.url)
const REGRESSIONS = new URL('../src/raft/testing/sim/regressions/', import.meta.url)
/** Default number of seeds to try for each mutation. */
const MUTATION_SEEDS = 2000
const PROGRESS_MS = 5000
const SEEDS = 1000
const USAGE = `Usage: npm run sim -- [--seeds N] [--from N] [--workers N] [--mutation NAME]
       npm run sim -- --seed N [--mutation NAME [--save]]
       npm run sim -- --trace FILE [--mutation NAME]
       npm run sim -- --mutations [--only NAME,NAME] [--seeds N] [--from N] [--workers N]

Simulate Raft groups with injected faults, and print each seed that fails. The default of ${SEEDS}
seeds takes about 2 minutes on two cores. --seed reruns one seed, then shrinks and saves a failure.
--mutations injects known bugs one at a time and searches for a seed that detects each (6 minutes).
`

const { values } = parseCommandLine(USAGE, {
  options: {
    seeds: { type: 'string' },
    from: { type: 'string', default: '1' },
    seed: { type: 'string' },
    workers: { type: 'string', default: String(availableParallelism()) },
    trace: { type: 'string' },
    mutation: { type: 'string' },
    mutations: { type: 'boolean', default: false },
    only: { type: 'string' },
    save: { type: 'boolean', default: false },
    help: HELP,
  },
})

function print(line: string): void {
  process.stdout.write(`${line}\n`)
}

/** Runs seeds in workers; `onSeed` returns false to stop. */
async function runSeeds(
  task: Omit<WorkerTask, 'step'>,
  workers: number,
  onSeed: (seed: SeedOutcome) => boolean,
): Promise<void> {
  const running = Array.from({ length: workers }, (_, position) => {
    const workerData: WorkerTask = { ...task, from: task.from + position, step: workers }
    return new Worker(WORKER, { workerData })
  })
  const stop = (): void => {
    for (const worker of running) void worker.terminate()
  }
  await Promise.all(
    running.map(
      (worker) =>
        new Promise<void>((resolve, reject) => {
          worker.on('message', (seed: SeedOutcome) => {
            if (!onSeed(seed)) stop()
          })
          worker.on('error', reject)
          worker.on('exit', () => resolve())
        }),
    ),
  )
}

async function runManySeeds(): Promise<void> {
  const from = Number(values.from)
  const seeds = Number(values.seeds ?? SEEDS)
  const startMs = performance.now()
  let [done, events, failed, reportedMs] = [0, 0, 0, startMs]
  const summary = (): string => {
    const seconds = (performance.now() - startMs) / 1000
    return `${done} of ${seeds} seeds, ${Math.round(events / seconds)} events/s, ${failed} failed`
  }
  const task = { from, end: from + seeds, mutation: values.mutation, firstOnly: false }
  await runSeeds(task, Number(values.workers), ({ seed, outcome }) => {
    done += 1
    events += outcome.events
    if (outcome.failure !== undefined) {
      failed += 1
      const { invariant, detail } = outcome.failure
      print(`seed ${seed}: ${invariant}: ${detail}\n  npm run sim -- ${reproduceFlags(seed)}`)
    }
    if (performance.now() - reportedMs > PROGRESS_MS) {
      reportedMs = performance.now()
      print(summary())
    }
    return true
  })
  print(summary())
  process.exitCode = failed > 0 ? 1 : 0
}

function reproduceFlags(seed: number): string {
  return `--seed ${seed}${values.mutation === undefined ? '' : ` --mutation ${values.mutation}`}`
}

/** Runs one script. If it fails, shrinks it and saves the result. */
async function runScript(script: Script): Promise<void> {
  const { simulate } = await import('../src/raft/testing/sim/simulation.ts')
  const { shrink } = await import('../src/raft/testing/sim/shrink.ts')
  const { describeFailure, writeTrace } = await import('../src/raft/testing/sim/trace-file.ts')
  const outcome = await simulate(script)
  print(JSON.stringify(outcome, undefined, 2))
  if (outcome.failure === undefined) return
  process.exitCode = 1
  print(`shrinking ${script.actions.length} actions ...`)
  const smallest = await shrink(
    script,
    async (candidate) => (await simulate(candidate)).failure?.invariant,
  )
  const { failure } = await simulate(smallest)
  if (failure === undefined) return
  print(`shrunk to ${smallest.actions.length} actions: ${describeFailure(failure)}`)
  const prefix = values.mutation === undefined ? '' : `${values.mutation}-`
  const file = new URL(`${prefix}${failure.invariant}-${script.seed}.jsonl`, REGRESSIONS)
  if (prefix === '' || values.save) {
    mkdirSync(REGRESSIONS, { recursive: true })
    writeFileSync(file, writeTrace(smallest, describeFailure(failure)))
    print(`saved as ${file.pathname}`)
  } else print(writeTrace(smallest, describeFailure(failure)))
}

interface MutantResult {
  readonly mutant: Mutant
  readonly seeds: number
  /** The invariant that detected the mutant, or undefined if it survived. */
  readonly invariant: string | undefined
}

async function testMutant(mutant: Mutant): Promise<MutantResult> {
  const from = Number(values.from)
  const end = from + Number(values.seeds ?? MUTATION_SEEDS)
  let seeds = 0
  let invariant: string | undefined
  const task = { from, end, mutation: mutant.name, firstOnly: true }
  await runSeeds(task, Number(values.workers), ({ seed, outcome }) => {
    seeds += 1
    if (outcome.failure !== undefined) process.stderr.write(`${mutant.name}: seed ${seed}\n`)
    invariant ??= outcome.failure?.invariant
    return invariant === undefined
  })
  return { mutant, seeds, invariant }
}

async function runMutations(): Promise<void> {
  const names = values.only?.split(',')
  print('| mutation | family | seeds until killed | invariant |\n| --- | --- | --- | --- |')
  let survivors = 0
  for (const mutant of MUTANTS) {
    if (names?.includes(mutant.name) === false) continue
    const { seeds, invariant } = await testMutant(mutant)
    if (invariant === undefined) survivors += 1
    const { name, family, description } = mutant
    const killed = invariant === undefined ? `survived ${seeds}` : String(seeds)
    print(`| \`${name}\`: ${description} | ${family} | ${killed} | ${invariant ?? '–'} |`)
  }
  print(`\n${survivors} survived`)
  process.exitCode = survivors > 0 ? 1 : 0
}

function checkPositiveInteger(name: 'seeds' | 'from' | 'seed' | 'workers'): void {
  const value = values[name]
  if (value === undefined || /^[1-9][0-9]{0,9}$/.test(value)) return
  exitWithUsage(USAGE, `--${name} must be a positive integer`)
}

async function main(): Promise<void> {
  for (const name of ['seeds', 'from', 'seed', 'workers'] as const) checkPositiveInteger(name)
  for (const name of [values.mutation ?? [], values.only?.split(',') ?? []].flat()) {
    if (findMutant(name) === undefined) exitWithUsage(USAGE, `unknown mutation: ${name}`)
  }
  if (values.mutations) return runMutations()
  if (values.trace === undefined && values.seed === undefined) return runManySeeds()
  if (values.mutation !== undefined) {
    const mutant = findMutant(values.mutation)
    if (mutant !== undefined) installMutant(mutant)
  }
  const { buildScript } = await import('../src/raft/testing/sim/simulation.ts')
  const { readTrace } = await import('../src/raft/testing/sim/trace-file.ts')
  if (values.trace === undefined) return runScript(buildScript(Number(values.seed)))
  return runScript(readTrace(readFileSync(values.trace, 'utf8')))
}

await main()
