/** Converts stored rules back to the document that users write. */
import { withoutUndefined } from '../../../base/without-undefined.ts'
import { documentKey } from '../../../store/audit/policy-changes.ts'
import type { PolicyRule, PolicySpec } from '../../../store/tables/policy.ts'
import { destinationText } from './destinations.ts'

export type PolicyDocument = Readonly<Record<string, unknown>>

/** `parsePolicy` turns the result into the same rules. */
export function policyDocument({ admission, network }: PolicySpec): PolicyDocument {
  const rules = Object.entries<PolicyRule>({ ...admission }).map(
    ([field, rule]) => [documentKey(field), ruleDocument(rule)] as const,
  )
  const networkRules = network.map(({ name, mode, target, except, from, to }) =>
    withoutUndefined({ name, mode, target, except, from, to: to?.map(destinationText) }),
  )
  return {
    ...(rules.length > 0 && { admission: Object.fromEntries(rules) }),
    ...(networkRules.length > 0 && { network: networkRules }),
  }
}

/** Uses the short form for a rule that has nothing but a mode. */
function ruleDocument({ mode, except, ...lists }: PolicyRule): unknown {
  const entries = Object.entries<readonly unknown[]>(lists)
    .filter(([, list]) => list.length > 0)
    .map(([field, list]) => [documentKey(field), list] as const)
  if (entries.length === 0 && except === undefined) return mode
  return { mode, ...Object.fromEntries(entries), ...withoutUndefined({ except }) }
}
