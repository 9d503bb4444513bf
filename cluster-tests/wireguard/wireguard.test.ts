/** Encrypted networks over the kernel's WireGuard, in QEMU. */
import { testCasesInGuest } from '../ipvs/case-tests.ts'
import { WIREGUARD_CASES } from './cases.ts'

testCasesInGuest({ tier: 'qemu', program: '../wireguard/run.ts' }, WIREGUARD_CASES)
