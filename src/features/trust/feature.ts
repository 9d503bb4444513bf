/**
 * Serves and updates the swarm's TUF repository.
 *
 * See docs/internals/images.md#trust.
 */
import type { Feature } from '../../daemon/feature.ts'

export const trust: Feature = {
  routes: [
    {
      areas: ['skein/trust'],
      load: async () => (await import('./routes.ts')).trustRoutes,
    },
  ],
  problems: {
    kinds: [
      // The trust repository or its root will expire soon, or has expired. → Run `skein trust
      // renew`, or for the root, `skein trust rotate --root-expires 10y`.
      'trust-expiry',
    ],
    isCause: true,
    load: async (store) =>
      store.list('trust').length > 0 ? (await import('./problems.ts')).trustProblems : () => [],
  },
}
