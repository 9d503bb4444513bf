/** Finds the parts of a valid policy that probably do not do what its author meant. */
import { findClosest } from '../../base/suggestions.ts'
import { serviceWorkload } from '../../policy/workload.ts'
import { rulesOf } from '../../store/audit/policy-changes.ts'
import type { NetworkRule, PolicySpec } from '../../store/tables/policy.ts'
import { TRUST_REPOSITORY_ID } from '../../store/tables/trust.ts'
import type { StoreView } from '../../store/view.ts'

/** Maximum number of unknown names that are listed. The rest are counted. */
const UNKNOWN_NAMES_MAX = 20

export function policyWarnings(store: StoreView, policy: PolicySpec): string[] {
  const { signatures, registries } = policy.admission
  const warnings = unknownNames(store, policy)
  if (signatures?.cosignKeys.length === 0 && !store.get('trust', TRUST_REPOSITORY_ID)) {
    warnings.push(
      'admission.signatures: no image can pass, because the swarm has no trust root and the rule ' +
        'has no cosign-keys; run skein trust init, or list a key',
    )
  }
  if (registries?.allow.length === 0) {
    warnings.push('admission.registries: no image can pass, because "allow" lists no registry')
  }
  return warnings
}

/** A name may be for a stack that is deployed later, so it is not an error. */
function unknownNames(store: StoreView, policy: PolicySpec): string[] {
  const workloads = store.list('services').map(({ spec }) => serviceWorkload(spec))
  const known = {
    services: new Set(workloads.map(({ name }) => name)),
    stacks: new Set(
      workloads.flatMap((item) => (item.kind === 'service' ? (item.stack ?? []) : [])),
    ),
  }
  const unknown = [...rulesOf(policy)].flatMap(([rule, selectors]) =>
    (['target', 'from', 'except'] as const).flatMap((key) =>
      (['stacks', 'services'] as const).flatMap((kind) =>
        ((selectors as Partial<NetworkRule>)[key]?.[kind] ?? [])
          .filter((name) => !known[kind].has(name))
          .map((name) => ({ place: `${rule}.${key}`, kind, name })),
      ),
    ),
  )
  const warnings = unknown.slice(0, UNKNOWN_NAMES_MAX).map(({ place, kind, name }) => {
    // People often leave out the stack's prefix.
    const prefixed = [...known[kind]].find((candidate) => candidate.endsWith(`_${name}`))
    const closest = prefixed ?? findClosest(name, known[kind])
    const advice = closest === undefined ? '' : `; did you mean "${closest}"?`
    return `${place}: there is no ${kind.slice(0, -1)} named "${name}"${advice}`
  })
  const rest = unknown.length - warnings.length
  return rest === 0 ? warnings : [...warnings, `${rest} more names match no stack or service`]
}
