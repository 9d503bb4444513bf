/** Runs chunk transfers, which do real compression and disk I/O, on a manual clock. */
import { randomBytes } from 'node:crypto'
import { setImmediate as turn } from 'node:timers/promises'
import { promisify } from 'node:util'

const runPoolJob = promisify(randomBytes)

/** Number of compression jobs that may run back to back with no other observable activity. */
const COMPRESSIONS = 3

/**
 * Runs a simulation until `work` settles. The clock advances only when all nodes are idle, so
 * computation and disk I/O take no simulated time.
 */
export async function runUntil(
  clock: { advance(durationMs: number): Promise<void> },
  work: Promise<unknown>,
  stepMs = 10,
): Promise<void> {
  const done = new AbortController()
  const end = (): void => done.abort()
  work.then(end, end)
  while (!done.signal.aborted) {
    await turn()
    if (process.getActiveResourcesInfo().includes('FSReqPromise')) continue
    // Pending compression jobs cannot be observed directly. A single-threaded pool runs its jobs in
    // order, so wait for them by queueing jobs behind them.
    for (let remaining = COMPRESSIONS; remaining > 0; remaining--) await runPoolJob(1)
    await clock.advance(stepMs)
  }
  await work
}
