/** Guest program that runs the long case for half-closed connections. */
import { sh } from './case.ts'
import { SLOW_RESPONSE_CASE } from './half-close-case.ts'
import { runCases } from './run.ts'

sh('modprobe -q ipv6 || true')
await runCases([SLOW_RESPONSE_CASE])
