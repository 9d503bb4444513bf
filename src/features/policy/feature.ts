/**
 * Shows, checks and changes the swarm's policy. The core enforces it.
 *
 * The rules are checked twice: by the API for a good error (`api/admission/`), and by the node
 * before each start (`node/admission/`). Network rules are enforced at both ends of a connection.
 */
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
    kinds: [
      // The service violates the policy. This is intended if the rules only warn. → Run `skein
      // policy check`, and then change the service or add an exception.
      'policy-violation',
    ],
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
