/** Guest program: daemons and containers on a kernel with IPVS. */
import { runCases } from '../ipvs/run.ts'
import { DAEMON_CASES } from './cases.ts'
import { sharedCluster } from './shared-cluster.ts'

/** Longer than the timeouts inside a case, whose errors are more informative. */
const CASE_TIMEOUT_MS = 1_800_000

await sharedCluster()
await runCases(DAEMON_CASES, { timeoutMs: CASE_TIMEOUT_MS, failFast: true })
