/** Guest program: daemons and containers on a kernel with IPVS. */
import { runCases } from '../ipvs/run.ts'
import { DAEMON_CASES } from './cases.ts'
import { theWorld } from './the-world.ts'

/** Longer than a case's own waits, whose errors say what they were waiting for. */
const CASE_LIMIT_MS = 1_800_000

await theWorld()
await runCases(DAEMON_CASES, { limitMs: CASE_LIMIT_MS, failFast: true })
