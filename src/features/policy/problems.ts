/** Reports each service that violates the policy. The checks are loaded only if there is one. */
import { nameList } from '../../base/wording.ts'
import type { Violation } from '../../policy/workload.ts'
import { POLICY_ID } from '../../store/tables/policy.ts'
import type { Service } from '../../store/tables/services.ts'
import { TRUST_REPOSITORY_ID } from '../../store/tables/trust.ts'
import type { StoreView } from '../../store/view.ts'
import type { FindProblems, Problem } from '../../api/problems/problem.ts'

export async function loadPolicyProblems(store: StoreView): Promise<FindProblems> {
  const admission = store.get('policies', POLICY_ID)?.spec.admission
  if (admission === undefined) return () => []
  const needsTuf = admission.signatures && store.get('trust', TRUST_REPOSITORY_ID)
  const { storedViolations } = await import('./stored-violations.ts')
  const tuf = needsTuf && (await import('../../trust/tuf/verify-image.ts'))
  return () => {
    const policy = store.get('policies', POLICY_ID)?.spec
    if (policy === undefined) return []
    return store.list('services').flatMap((service) => {
      const violations = storedViolations({ store, tuf }, policy, service)
      return violations.length === 0 ? [] : [describe(service, violations)]
    })
  }
}

/** An operator who chose `warn` has accepted the violation, so it causes no alert. */
function describe({ id, spec }: Service, violations: readonly Violation[]): Problem {
  const enforced = violations.filter(({ mode }) => mode === 'enforce')
  const relevant = enforced.length > 0 ? enforced : violations
  const rules = [...new Set(relevant.map(({ rule }) => rule))]
  const detail = relevant.length === 1 ? `: ${relevant[0]?.reason}` : ''
  const fix = `update ${spec.Name} or add an exception; see: skein policy check`
  // A task on a node that cannot enforce a network rule is the one case that moving fixes.
  const isStuck = enforced.some(({ field }) => field !== 'NodeID')
  const effect = isStuck ? 'its tasks restart in place, but cannot move to another node; ' : ''
  return {
    Kind: 'policy-violation',
    SubjectID: id,
    Subject: spec.Name,
    State: enforced.length > 0 ? 'violates the policy' : 'has a policy warning',
    Reason: `${rules.length === 1 ? 'rule' : 'rules'} ${nameList(rules, 5)}${detail}`,
    Advice: effect + fix,
    ...(enforced.length === 0 && { Intended: true }),
  }
}
