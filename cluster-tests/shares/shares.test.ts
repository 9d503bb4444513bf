/** Tests NFS and CIFS volumes in User Mode Linux, because few test machines support both. */
import { testUnless } from '../../src/base/testing/needs.ts'
import { guestUnavailableReason } from '../guest/run-in-guest.ts'
import { GUEST_TIMEOUT_MS, runCasesInGuest } from '../ipvs/in-guest.ts'
import type { CaseResult } from '../ipvs/run.ts'
import { SHARE_CASES } from './cases.ts'
import { serversUnavailableReason } from './servers.ts'

const reason = guestUnavailableReason('uml') ?? serversUnavailableReason()
const shareTest = testUnless(reason === undefined ? undefined : { need: 'uml', reason }).serial

let running: Promise<ReadonlyMap<string, CaseResult>> | undefined
for (const { title } of SHARE_CASES) {
  shareTest(title, async (t) => {
    t.timeout(GUEST_TIMEOUT_MS)
    running ??= runCasesInGuest({ tier: 'uml', program: '../shares/run-shares.ts' })
    const result = (await running).get(title)
    if (result === undefined) return t.fail('the guest ended before this case')
    return t.true(result.isPassed, result.error)
  })
}
