/** Shows, checks and changes the swarm's policy. `policy/` enforces it. */
import type { Feature } from '../../daemon/feature.ts'

export const policy: Feature = {
  routes: [
    {
      areas: ['skein/policy'],
      load: async () => (await import('./routes.ts')).policyRoutes,
    },
  ],
  problems: {
    kinds: ['policy-violation'],
    load: async (store) => (await import('./problems.ts')).loadPolicyProblems(store),
  },
}
