/** Tests traffic through IPVS in QEMU, where nftables sets the packet marks. */
import { testCasesInGuest } from './case-tests.ts'
import { TRAFFIC_CASES } from './traffic-cases.ts'

testCasesInGuest({ tier: 'qemu', program: 'run-traffic.ts' }, TRAFFIC_CASES)
