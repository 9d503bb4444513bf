/** Restores the policy of a backup. It comes before the services, so that none runs without it. */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { POLICY_ID, type PolicySpec } from '../../store/tables/policy.ts'
import { requireManager, requireWriter } from '../access/manager.ts'
import type { ApiRequest } from '../../http/request.ts'
import type { ApiComponents } from '../components.ts'
import { loadProblemChecks, runProblemChecks } from '../problems/feature-problems.ts'

/**
 * A swarm that already has a policy keeps it.
 * @throws FAILED_PRECONDITION if the swarm cannot enforce a policy yet, which ends the restore
 */
export async function restorePolicy(
  components: ApiComponents,
  request: ApiRequest,
  spec: PolicySpec,
): Promise<'Restored' | 'Kept'> {
  const requestId = identifierFrom('restored policy', request.requestId)
  const { propose } = requireWriter(components, { ...request, requestId })
  try {
    await propose([{ type: 'create', table: 'policies', object: { id: POLICY_ID, spec } }])
    return 'Restored'
  } catch (error) {
    if (isSwarmError(error, 'ALREADY_EXISTS')) return 'Kept'
    if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    const problem = 'nothing was restored, because the backup has a policy'
    throw new SwarmError(error.code, `backup: ${problem}, and ${error.message}`, { cause: error })
  }
}

/** A service that only kept running because it predates a rule is new to this swarm's nodes. */
export async function violationNotes(components: ApiComponents): Promise<string[]> {
  const { store } = requireManager(components)
  await loadProblemChecks(components)
  return runProblemChecks(store, components.clock.wallMs())
    .flatMap(({ problems }) => problems)
    .filter(({ Kind, Intended }) => Kind === 'policy-violation' && Intended !== true)
    .map(({ Subject, Reason }) => {
      const effect = 'nodes refuse its new tasks until you update it or add an exception'
      return `service ${Subject}: violates policy ${Reason}; ${effect}`
    })
}
