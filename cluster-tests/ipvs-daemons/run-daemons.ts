/** Guest program: daemons and containers on a kernel with IPVS. */
import { rejectAfter, runCases } from '../ipvs/run.ts'
import { DAEMON_CASES } from './cases.ts'
import { STEP_TIMEOUT_MS } from './cluster-case.ts'
import { sharedCluster } from './shared-cluster.ts'

await Promise.race([sharedCluster(), rejectAfter(STEP_TIMEOUT_MS)])
// Each case has a shorter limit of its own, after which it prints the state of the hosts.
await runCases(DAEMON_CASES, { timeoutMs: 2 * STEP_TIMEOUT_MS, failFast: true })
