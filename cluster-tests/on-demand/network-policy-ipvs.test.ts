/** Tests network rules on a kernel with IPVS, in QEMU. */
import { testCasesInGuest } from '../ipvs/case-tests.ts'
import { POLICY_CASE } from '../ipvs/policy-case.ts'

testCasesInGuest({ tier: 'qemu', program: 'run-policy.ts' }, [POLICY_CASE])
