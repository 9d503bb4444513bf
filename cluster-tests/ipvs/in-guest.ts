/** Runs this folder's cases in a guest. */
import { join } from 'node:path'
import { TEST_SEED } from '../../src/base/testing/seed.ts'
import { retryOnCrash } from '../guest/emulation-crash.ts'
import type { GuestKind } from '../guest/guest-run.ts'
import { runInGuest } from '../guest/run-in-guest.ts'
import type { CaseResult } from './run.ts'

/**
 * Timeout for running all cases. The cases with random sequences take two minutes on an idle
 * machine.
 */
export const GUEST_TIMEOUT_MS = 900_000

/** The cases to run and the guest to run them in. */
export interface GuestCases {
  readonly tier: GuestKind
  /** The name of a file in this folder. */
  readonly program: string
}

/** Boots a guest, runs the cases and returns their results by title. */
export function runCasesInGuest(cases: GuestCases): Promise<ReadonlyMap<string, CaseResult>> {
  return retryOnCrash(cases.tier, () => runOnce(cases))
}

async function runOnce({ tier, program }: GuestCases): Promise<ReadonlyMap<string, CaseResult>> {
  const { stdout, stderr, status } = await runInGuest({
    tier,
    command: [process.execPath, join(import.meta.dirname, program)],
    timeoutMs: GUEST_TIMEOUT_MS,
    environment: { SKEIN_GUEST_TIER: tier, SKEIN_TEST_SEED: String(TEST_SEED) },
  })
  const lines = stdout.split('\n').filter((line) => line.startsWith('{'))
  if (lines.length === 0) throw new Error(`${tier} guest: status ${status}\n${stdout}\n${stderr}`)
  const results = lines.map((line) => JSON.parse(line) as CaseResult)
  return new Map(results.map((result) => [result.title, result]))
}
