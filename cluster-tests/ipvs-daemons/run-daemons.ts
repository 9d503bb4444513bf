/** Guest program: daemons and containers on a kernel with IPVS. */
import { runCases } from '../ipvs/run.ts'
import { DAEMON_CASES } from './cases.ts'
import { sharedCluster } from './shared-cluster.ts'

/** Longer than the timeouts inside a case, whose errors are more informative. */
const CASE_LIMIT_MS = 1_800_000

await sharedCluster()
await runCases(DAEMON_CASES, { limitMs: CASE_LIMIT_MS, failFast: true })
