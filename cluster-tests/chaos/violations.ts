/** The ways in which a check fails the run. */
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../src/base/errors.ts'
import type { World } from './world.ts'

export const TIMEOUT_MS = 240_000
/** A task whose container was killed twice must stay up for as long as this to count as stable. */
const CRASH_LOOP_MS_MAX = 600_000
const POLL_MS = 1_500
/** A longer wait adds what it is waiting for to the history at this interval. */
const PROGRESS_MS = 30_000

/** Skein has broken a promise. Any other error means that the test could not continue. */
export class Violation extends Error {
  constructor(invariant: string, details: readonly string[]) {
    super([`violated: ${invariant}`, ...details].join('\n  '))
  }
}

export function requireNone(invariant: string, discrepancies: readonly string[]): void {
  if (discrepancies.length > 0) throw new Violation(invariant, discrepancies)
}

/** Waits until `probe` finds no discrepancy. */
export async function eventually(
  world: World,
  invariant: string,
  probe: () => Promise<readonly string[]>,
  timeoutMs = TIMEOUT_MS,
): Promise<void> {
  const startMs = performance.now()
  let limitMs = timeoutMs
  for (let notedMs = startMs; ; await sleep(POLL_MS)) {
    const found = await probe().catch((error: unknown) => {
      if (error instanceof Violation) throw error
      return [errorText(error)]
    })
    if (found.length === 0) return
    if (found.some((text) => text.startsWith('crash-loop:')))
      limitMs = timeoutMs + CRASH_LOOP_MS_MAX
    if (performance.now() - startMs > limitMs) throw new Violation(invariant, found)
    if (performance.now() - notedMs < PROGRESS_MS) continue
    notedMs = performance.now()
    for (const text of found.slice(0, 4)) world.note(`  waiting: ${text}`)
  }
}
