/** Tests traffic through IPVS in QEMU, where nftables sets the packet marks. */
import { testCasesInGuest } from './case-tests.ts'
import { HALF_CLOSE_CASE } from './half-close-case.ts'
import { TRAFFIC_CASES } from './traffic-cases.ts'

testCasesInGuest({ tier: 'qemu', program: 'run-traffic.ts' }, [...TRAFFIC_CASES, HALF_CLOSE_CASE])
