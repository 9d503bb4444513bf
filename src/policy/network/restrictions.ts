/** Works out which network rules restrict a service. This module is pure. */
import { POLICY_ID, type NetworkRule } from '../../store/tables/policy.ts'
import type { StoreView } from '../../store/view.ts'
import { isSelected, type Workload } from '../workload.ts'

const NO_RULES: readonly NetworkRule[] = []

/** The field of a rule that limits incoming or outgoing connections. */
export type Direction = 'from' | 'to'

export function networkRules(store: Pick<StoreView, 'get'>): readonly NetworkRule[] {
  return store.get('policies', POLICY_ID)?.spec.network ?? NO_RULES
}

export function isTarget(rule: NetworkRule, workload: Workload): boolean {
  const isService = workload.kind === 'service'
  return isService && isSelected(rule.target, workload) && !isSelected(rule.except, workload)
}

/**
 * Returns the rules that decide about a workload's connections in one direction. They all have the
 * same mode: a rule that warns must not widen an enforced one, and would have nothing to count.
 */
export function decidingRules<Rule extends NetworkRule>(
  rules: readonly Rule[],
  workload: Workload,
  direction: Direction,
): readonly Rule[] {
  const matching = rules.filter((rule) => rule[direction] !== undefined && isTarget(rule, workload))
  const enforced = matching.filter(({ mode }) => mode === 'enforce')
  return enforced.length > 0 ? enforced : matching
}

/**
 * Returns the rules that refuse a connection between two workloads, or would if they were enforced.
 * The kernel reaches the same verdict with the sets from `network/policy/address-elements.ts`.
 */
export function refusingRules(
  rules: readonly NetworkRule[],
  { client, server }: { readonly client: Workload; readonly server: Workload },
): readonly NetworkRule[] {
  if (client.kind === server.kind && client.name === server.name) return []
  const guarding = decidingRules(rules, server, 'from')
  return guarding.some(({ from }) => isSelected(from, client)) ? [] : guarding
}

/** Returns the first rule that a node has to enforce in order to run the workload. */
export function enforcedRule(
  rules: readonly NetworkRule[],
  workload: Workload,
): NetworkRule | undefined {
  return rules.find((rule) => rule.mode === 'enforce' && isTarget(rule, workload))
}

/** Whether enforced rules leave the workload no outside address at all. */
export function hasNoOutsideAccess(rules: readonly NetworkRule[], workload: Workload): boolean {
  const deciding = decidingRules(rules, workload, 'to')
  return deciding[0]?.mode === 'enforce' && deciding.every(({ to }) => to?.length === 0)
}
