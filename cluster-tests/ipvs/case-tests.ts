/** Turns the cases that run in a guest into tests. */
import { guestTest } from '../guest/guest-test.ts'
import type { Case } from './case.ts'
import { GUEST_TIMEOUT_MS, runCasesInGuest, type GuestCases } from './in-guest.ts'
import type { CaseResult } from './run.ts'

/** Declares one test per case. The first test boots the guest and waits for all cases. */
export function testCasesInGuest(guest: GuestCases, cases: readonly Case[]): void {
  const test = guestTest(guest.tier)
  let running: Promise<ReadonlyMap<string, CaseResult>> | undefined
  for (const { title } of cases) {
    test(`${guest.tier}: ${title}`, async (t) => {
      t.timeout(GUEST_TIMEOUT_MS)
      running ??= runCasesInGuest(guest)
      const result = (await running).get(title)
      if (result === undefined) return t.fail('the guest ended before this case')
      for (const note of result.notes) t.log(note)
      return t.true(result.isPassed, result.error)
    })
  }
}
