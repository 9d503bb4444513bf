/** Guest program that runs the case for `skein.locality`. */
import { sh } from './case.ts'
import { LOCALITY_CASE } from './locality-case.ts'
import { runCases } from './run.ts'

sh('modprobe -q ipv6 || true')
await runCases([LOCALITY_CASE])
