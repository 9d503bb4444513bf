/** Guest program that runs the case for network rules. */
import { POLICY_CASE } from './policy-case.ts'
import { runCases } from './run.ts'

await runCases([POLICY_CASE])
