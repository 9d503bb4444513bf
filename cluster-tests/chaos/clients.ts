/** The clients that keep writing rows while faults happen. */
import { setTimeout as sleep } from 'node:timers/promises'
import { defined } from '../../src/base/assert.ts'
import type { Random } from '../../src/base/random.ts'
import type { Machine } from '../harness/machine.ts'
import { pick } from './plan.ts'
import type { Rows } from './rows.ts'
import { eventually } from './violations.ts'
import type { World } from './world.ts'

/** The time between two writes, whatever the number of databases. */
const WRITE_INTERVAL_MS = 100
/** Shorter than a standby's wait for a partner that it believes to be up. */
export const STEP_TIMEOUT_MS = 90_000

/** Writes until a row is stored, and returns that row. */
export async function untilWritten(world: World, rows: Rows, through: Machine): Promise<number> {
  let row: number | undefined
  const probe = async (): Promise<string[]> => {
    row = await rows.write(through)
    return row === undefined ? [`writes to ${rows.workload.name} through ${through.name} fail`] : []
  }
  const invariant = 'the service answers while a live node has the newest data'
  await eventually(world, invariant, probe, STEP_TIMEOUT_MS)
  return defined(row, 'a row')
}

/** Writes to each database through random machines, until `work` has ended. */
export async function whileWriting<T>(
  world: World,
  { databases, random }: { readonly databases: readonly Rows[]; readonly random: Random },
  work: Promise<T>,
): Promise<T> {
  const writers = databases.map((rows) => (): void => {
    const reachable = world.machines.filter((machine) => !world.cutOff.has(machine))
    if (reachable.length > 0) rows.startWrite(pick(random, reachable))
  })
  await whileRepeating(writers, WRITE_INTERVAL_MS * databases.length, work)
  for (const rows of databases) await rows.finishWrites()
  return work
}

/** Repeats each action until `work` has ended. Fails as soon as any of them does. */
export async function whileRepeating(
  actions: readonly (() => Promise<void> | void)[],
  intervalMs: number,
  work: Promise<unknown>,
): Promise<void> {
  const ended = new AbortController()
  const loops = actions.map(async (action) => {
    for (; !ended.signal.aborted; await sleep(intervalMs)) await action()
  })
  await Promise.all([work.finally(() => ended.abort()), ...loops])
}
