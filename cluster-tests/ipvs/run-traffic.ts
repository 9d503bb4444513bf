/** Guest program that runs the traffic cases. */
import { sh } from './case.ts'
import { HALF_CLOSE_CASE } from './half-close-case.ts'
import { runCases } from './run.ts'
import { TRAFFIC_CASES } from './traffic-cases.ts'

// Load IPv6 first. On some kernels it is a module, and nothing else loads it before its sysctls are
// written.
sh('modprobe -q ipv6 || true')
const hasNftables = process.env['SKEIN_GUEST_TIER'] === 'qemu'
await runCases(hasNftables ? [...TRAFFIC_CASES, HALF_CLOSE_CASE] : TRAFFIC_CASES)
