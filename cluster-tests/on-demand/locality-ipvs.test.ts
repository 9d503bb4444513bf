/** Tests `skein.locality` with IPVS, in QEMU. */
import { testCasesInGuest } from '../ipvs/case-tests.ts'
import { LOCALITY_CASE } from '../ipvs/locality-case.ts'

testCasesInGuest({ tier: 'qemu', program: 'run-locality.ts' }, [LOCALITY_CASE])
