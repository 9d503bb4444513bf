/** Guest program that runs the traffic cases. */
import { sh } from './case.ts'
import { runCases } from './run.ts'
import { TRAFFIC_CASES } from './traffic-cases.ts'

// On some kernels IPv6 is a module, and nothing loads it before its settings are written.
sh('modprobe -q ipv6 || true')
await runCases(TRAFFIC_CASES)
