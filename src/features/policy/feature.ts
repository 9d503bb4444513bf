/** Shows, checks and changes the swarm's policy. The core enforces it. */
import type { Feature } from '../../daemon/feature.ts'
import type { RuleCountSource } from './metrics.ts'

export const policy: Feature<RuleCountSource> = {
  routes: [
    {
      areas: ['skein/policy'],
      load: async () => (await import('./routes.ts')).policyRoutes,
    },
  ],
  problems: {
    kinds: ['policy-violation'],
    load: async (store) =>
      store.list('policies').length > 0
        ? (await import('./problems.ts')).loadPolicyProblems(store)
        : () => [],
  },
  metrics: async () => (await import('./metrics.ts')).networkPolicyMetrics,
  open: ({ swarm }) => ({
    components: { ruleCounts: async () => await swarm.attachment?.ruleCounts() },
  }),
}
