/** Compares two policies rule by rule, for the audit log and for `skein policy apply`. */
import { isDeepStrictEqual } from 'node:util'
import type { PolicyRule, PolicySpec } from '../tables/policy.ts'

export interface RuleChange {
  /** The rule's place in the policy file, such as `admission.host-network` or `network.db`. */
  readonly rule: string
  /** `added as warn`, `removed`, `changed` or `changed to enforce`. */
  readonly change: string
}

/** Converts a stored field's name to its key in the policy file: `hostNetwork` → `host-network`. */
export function documentKey(field: string): string {
  return field.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)
}

export function changedRules(
  before: PolicySpec | undefined,
  after: PolicySpec | undefined,
): readonly RuleChange[] {
  const [old, next] = [rulesOf(before), rulesOf(after)]
  return [...new Set([...next.keys(), ...old.keys()])].flatMap((rule) => {
    const change = describe(old.get(rule), next.get(rule))
    return change === undefined ? [] : [{ rule, change }]
  })
}

/** Returns a policy's rules by their place in the file. */
export function rulesOf(spec: PolicySpec | undefined): ReadonlyMap<string, PolicyRule> {
  const admission = Object.entries<PolicyRule>({ ...spec?.admission })
  return new Map([
    ...admission.map(([field, rule]) => [`admission.${documentKey(field)}`, rule] as const),
    ...(spec?.network ?? []).map((rule) => [`network.${rule.name}`, rule] as const),
  ])
}

function describe(old: PolicyRule | undefined, next: PolicyRule | undefined): string | undefined {
  if (isDeepStrictEqual(old, next)) return undefined
  if (next === undefined) return 'removed'
  if (old === undefined) return `added as ${next.mode}`
  return old.mode === next.mode ? 'changed' : `changed to ${next.mode}`
}
