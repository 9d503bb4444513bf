/** Gives tasks SPIFFE identities. */
import type { IdentityComponents } from './routes.ts'
import type { Feature } from '../../daemon/feature.ts'
import type { CertificateSource } from './metrics.ts'

export const spiffe: Feature<IdentityComponents & CertificateSource> = {
  routes: [
    {
      areas: ['skein/identity'],
      load: async () => (await import('./routes.ts')).identityRoutes,
    },
  ],
  metrics: async () => (await import('./metrics.ts')).identityMetrics,
  open: ({ swarm }) => ({
    components: {
      certificates: () => swarm.attachment?.identities.certificates(),
      identities: {
        laggingNodes: async () => (await swarm.attachment?.authority.laggingNodes()) ?? [],
      },
    },
  }),
}
