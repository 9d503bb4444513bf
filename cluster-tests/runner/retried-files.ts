/**
 * The test files that are retried once after a failure, each with the reason why a correct program
 * can fail it. Any other file must pass the first time.
 */
import { matchesGlob } from 'node:path'

const REAL_TIMEOUTS =
  'Nodes detect failures in real time, so one that is starved of CPU for a few seconds counts as dead.'

/** Reasons by path or pattern, relative to the project root. */
export const RETRIED_FILES: Readonly<Record<string, string>> = {
  'src/mesh/links/liveness.integration.test.ts':
    'It stalls its own process for up to 2.5 s, which a busy machine can stretch into a timeout.',
  'cluster-tests/{builds,clients,dashboard,docker-comparison,durability,guides,images}/*.test.ts':
    REAL_TIMEOUTS,
  'cluster-tests/{limits,membership,monitoring,networking,on-demand,security}/*.test.ts':
    REAL_TIMEOUTS,
  'cluster-tests/{upgrade,workloads}/*.test.ts': REAL_TIMEOUTS,
  'cluster-tests/{guest,ipvs,ipvs-daemons,platforms,shares,wireguard}/*.test.ts':
    'Node occasionally crashes under emulation, and a guest’s clock runs on while it is starved of CPU.',
}

/** Whether this file is retried after a failure. */
export function isRetried(file: string): boolean {
  return Object.keys(RETRIED_FILES).some((pattern) => matchesGlob(file, pattern))
}
