/**
 * Runs real daemons and containers on a kernel with IPVS and nftables: one QEMU guest with three
 * hosts and an external client. Each case is reported as a test, and the first test waits for all
 * of them. This is too slow for CI under emulation; run it with `npm run test:extended --
 * emulated`.
 */
import { join } from 'node:path'
import { DAEMON_GUEST_TIMEOUT_MS, runWithDaemons } from '../guest/daemon-guest.ts'
import { retryOnCrash } from '../guest/emulation-crash.ts'
import { guestTest } from '../guest/guest-test.ts'
import { DAEMON_CASES } from './cases.ts'
import type { CaseResult } from '../ipvs/run.ts'

interface GuestReport {
  readonly results: ReadonlyMap<string, CaseResult>
  /** The guest's other output, which is shown when a case fails. */
  readonly output: string
}

/** Boots the guest and runs all cases in sequence. */
async function runCases(): Promise<GuestReport> {
  const { stdout, stderr, status } = await runWithDaemons([
    join(import.meta.dirname, 'run-daemons.ts'),
  ])
  const lines = stdout.split('\n').filter((line) => line.startsWith('{'))
  if (lines.length === 0) throw new Error(`qemu guest: status ${status}\n${stdout}\n${stderr}`)
  const results = lines.map((line) => JSON.parse(line) as CaseResult)
  return {
    results: new Map(results.map((result) => [result.title, result])),
    output: `guest: status ${status}\n${stderr}`,
  }
}

const daemonTest = guestTest('qemu')
let running: Promise<GuestReport> | undefined
for (const { title } of DAEMON_CASES) {
  daemonTest(title, async (t) => {
    t.timeout(DAEMON_GUEST_TIMEOUT_MS)
    running ??= retryOnCrash('qemu', runCases)
    const { results, output } = await running
    const result = results.get(title)
    if (result === undefined) {
      const hasFailure = [...results.values()].some(({ isPassed }) => !isPassed)
      return t.fail(
        hasFailure
          ? 'not run: an earlier case failed'
          : `the guest ended before this case\n${output}`,
      )
    }
    for (const note of result.notes) t.log(note)
    t.log(`${Math.round(result.durationMs / 1_000)} s`)
    if (!result.isPassed) t.log(output)
    return t.true(result.isPassed, result.error)
  })
}
