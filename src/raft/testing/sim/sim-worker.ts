/**
 * A worker thread that runs a range of seeds, optionally with a mutant, and reports each outcome.
 */
import { parentPort, workerData } from 'node:worker_threads'
import { defined } from '../../base/assert.ts'
import { installMutant } from './mutants/mutation-loader.ts'
import { findMutant } from './mutants/mutants.ts'
import type { Outcome } from './simulation.ts'

/** The input of a worker. */
export interface WorkerTask {
  /** The worker runs the seeds `from`, `from + step`, … up to but excluding `end`. */
  readonly from: number
  readonly step: number
  readonly end: number
  readonly mutation: string | undefined
  /** Whether to stop at the first failure. */
  readonly firstOnly: boolean
}

/** The message that a worker posts for each seed. */
export interface SeedOutcome {
  readonly seed: number
  readonly outcome: Outcome
}

const port = defined(parentPort ?? undefined, 'the port of a worker')
const task = workerData as WorkerTask
if (task.mutation !== undefined) installMutant(defined(findMutant(task.mutation), task.mutation))
// Imported dynamically because the mutant must be installed first.
const { buildScript, simulate } = await import('./simulation.ts')
for (let seed = task.from; seed < task.end; seed += task.step) {
  const outcome = await simulate(buildScript(seed))
  port.postMessage({ seed, outcome } satisfies SeedOutcome)
  if (task.firstOnly && outcome.failure !== undefined) break
}
