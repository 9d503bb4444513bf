/** Guest program that runs the traffic cases. */
import { sh } from './case.ts'
import { runCases } from './run.ts'
import { TRAFFIC_CASES } from './traffic-cases.ts'

// Load IPv6 first. On some kernels it is a module, and nothing else loads it before its sysctls are
// written.
sh('modprobe -q ipv6 || true')
await runCases(TRAFFIC_CASES)
