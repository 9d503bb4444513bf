/**
 * Tests the IPVS driver's service table, and traffic through IPVS, in User Mode Linux.
 * `ipvs-qemu.test.ts` repeats the traffic cases with packet marks from nftables.
 */
import { join } from 'node:path'
import { guestTest } from '../guest/guest-test.ts'
import { runInGuest } from '../guest/run-in-guest.ts'
import { testCasesInGuest } from './case-tests.ts'
import { GUEST_TIMEOUT_MS } from './in-guest.ts'
import { TABLE_CASES } from './table-cases.ts'
import { TRAFFIC_CASES } from './traffic-cases.ts'

testCasesInGuest({ tier: 'uml', program: 'run-table.ts' }, TABLE_CASES)
testCasesInGuest({ tier: 'uml', program: 'run-traffic.ts' }, TRAFFIC_CASES)

guestTest('uml')('uml: tasks on two hosts can communicate over an ipvlan', async (t) => {
  t.timeout(GUEST_TIMEOUT_MS)
  const program = join(import.meta.dirname, 'run-ipvlan.ts')
  const command = [process.execPath, program]
  const { stdout, stderr } = await runInGuest({ tier: 'uml', command, timeoutMs: GUEST_TIMEOUT_MS })
  t.regex(stdout, /3 packets received/, stderr)
  t.regex(stdout, /mtu 1300[^]*ipvlan +mode l2/)
})
