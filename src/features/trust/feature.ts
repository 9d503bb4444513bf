/** Serves and updates the swarm's TUF repository. */
import type { Feature } from '../../daemon/feature.ts'

export const trust: Feature = {
  routes: [
    {
      areas: ['skein/trust'],
      load: async () => (await import('./routes.ts')).trustRoutes,
    },
  ],
  problems: {
    kinds: ['trust-expiry'],
    isCause: true,
    load: async (store) =>
      store.list('trust').length > 0 ? (await import('./problems.ts')).trustProblems : () => [],
  },
}
