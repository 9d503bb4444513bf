/** Guest program that runs the WireGuard cases. */
import { runCases } from '../ipvs/run.ts'
import { WIREGUARD_CASES } from './cases.ts'

await runCases(WIREGUARD_CASES)
