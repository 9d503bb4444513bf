/** The packets that the policy's network rules have refused on this node. */
import type { RuleCount } from '../../network/policy/policy-reconciler.ts'
import type { RuleMode } from '../../store/tables/policy.ts'
import { collector, counter, sample } from '../../monitoring/collector.ts'

export interface RuleCountSource {
  /** Returns undefined on a node without a data plane. */
  ruleCounts(): Promise<readonly RuleCount[] | undefined>
}

function packets(wanted: RuleMode) {
  return (counts: readonly RuleCount[]) =>
    counts
      .filter(({ mode }) => mode === wanted)
      .map(({ rule, direction, packets: count }) =>
        sample({ rule, direction: direction === 'from' ? 'incoming' : 'outgoing' }, count),
      )
}

const readCounts = (sources: RuleCountSource) => sources.ruleCounts()

/** `direction` is `incoming` for a rule's `from`, and `outgoing` for its `to`. */
export const networkPolicyMetrics = collector('network_policy', readCounts, [
  counter(
    'skein_network_policy_dropped_packets_total{rule,direction}',
    'Packets that an enforced network rule has refused.',
    packets('enforce'),
  ),
  counter(
    'skein_network_policy_warned_packets_total{rule,direction}',
    'Packets that a network rule would have refused if it were enforced.',
    packets('warn'),
  ),
])
