/**
 * Replays every run that has failed in the past. Also tests the tools that find, shrink and save
 * such runs, including that the simulator detects injected bugs.
 */
import { readFileSync, readdirSync } from 'node:fs'
import { Worker } from 'node:worker_threads'
import test from 'ava'
import { shrink } from './shrink.ts'
import type { SeedOutcome, WorkerTask } from './sim-worker.ts'
import { buildScript, simulate } from './simulation.ts'
import { readTrace, writeTrace } from './trace-file.ts'
import type { Invariant } from './checks/verdict.ts'

const DIRECTORY = new URL('regressions/', import.meta.url)

for (const file of readdirSync(DIRECTORY).toSorted()) {
  const trace = readTrace(readFileSync(new URL(file, DIRECTORY), 'utf8'))
  test.serial(`${file} passes: ${trace.reason.slice(0, 80)}`, async (t) => {
    t.is((await simulate(trace)).failure, undefined)
  })
}

/** Runs seeds with a mutant until one fails. Returns the violated invariant. */
async function findViolation(mutation: string): Promise<Invariant | undefined> {
  const workerData: WorkerTask = { from: 1, step: 1, end: 4, mutation, firstOnly: true }
  const worker = new Worker(new URL('sim-worker.ts', import.meta.url), { workerData })
  const { promise, resolve, reject } = Promise.withResolvers<Invariant | undefined>()
  let found: Invariant | undefined
  worker.on('message', ({ outcome }: SeedOutcome) => {
    found ??= outcome.failure?.invariant
  })
  worker.on('error', reject)
  worker.on('exit', () => resolve(found))
  return promise
}

test('injected bugs are detected', async (t) => {
  t.is(await findViolation('vote-forgotten'), 'vote-durability')
  t.is(await findViolation('snapshot-acknowledged-early'), 'ack-before-sync')
})

test.serial('a failing run is shrunk to the actions that cause the failure', async (t) => {
  const script = buildScript(7)
  const [first, second] = [script.actions[10], script.actions.at(-10)]
  const smallest = await shrink(script, async ({ actions }) => {
    const hasBoth = [first, second].every((each) => actions.some((action) => action === each))
    return hasBoth ? 'liveness' : undefined
  })
  t.deepEqual(smallest.actions, [first, second])
  t.false(smallest.plan.network.reorders)
})

test.serial('a trace file reproduces a run exactly', async (t) => {
  const script = buildScript(11)
  const parsed = readTrace(writeTrace(script, 'a test'))
  t.is(parsed.reason, 'a test')
  t.is((await simulate(parsed)).hash, (await simulate(script)).hash)
})
