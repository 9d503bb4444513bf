/** Gives tasks SPIFFE identities. */
import type { IdentityComponents } from './routes.ts'
import type { Feature } from '../../daemon/feature.ts'

export const spiffe: Feature<IdentityComponents> = {
  routes: [
    {
      areas: ['skein/identity'],
      load: async () => (await import('./routes.ts')).identityRoutes,
    },
  ],
  open: ({ swarm }) => ({
    components: {
      identities: {
        laggingNodes: async () => (await swarm.attachment?.authority.laggingNodes()) ?? [],
      },
    },
  }),
}
