/** Runs one short IPVS case in a guest kernel. `ipvs.test.ts` runs all of them. */
import { guestTest } from '../guest/guest-test.ts'
import { GUEST_TIMEOUT_MS, runCasesInGuest } from '../ipvs/in-guest.ts'

const TITLE = 'external and local connections are spread evenly and keep their source address'

guestTest('uml')(`IPVS: ${TITLE}`, async (t) => {
  t.timeout(GUEST_TIMEOUT_MS)
  const group = { tier: 'uml', program: 'run-traffic.ts', titles: [TITLE] } as const
  const result = (await runCasesInGuest(group)).get(TITLE)
  t.true(result?.isPassed, result?.error)
})
