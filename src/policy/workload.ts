/** Identifies what a policy rule is applied to, and describes how it breaks a rule. */
import type { RuleMode, Selector } from '../store/tables/policy.ts'

export type Workload =
  | { readonly kind: 'service'; readonly name: string; readonly stack: string | undefined }
  | { readonly kind: 'container' | 'build'; readonly name: string }

export interface Violation {
  /** The rule's key in the policy file, such as `host-network`, or a network rule's name. */
  readonly rule: string
  readonly mode: RuleMode
  /** The field that breaks the rule, such as `TaskTemplate.ContainerSpec.Mounts[0].Source`. */
  readonly field: string
  /** What is wrong with the field, and what to do about it. It never includes a secret. */
  readonly reason: string
}

export function isSelected(selector: Selector | undefined, workload: Workload): boolean {
  if (selector === undefined) return false
  if (workload.kind !== 'service') return selector.containers === true
  const { stacks = [], services = [] } = selector
  const { name, stack } = workload
  return services.includes(name) || (stack !== undefined && stacks.includes(stack))
}
