/** Manages deploy keys. The core limits what they may do (`api/deploy-keys/`). */
import type { Feature } from '../../daemon/feature.ts'

export const deployKeys: Feature = {
  routes: [
    {
      areas: ['skein/keys'],
      needsDataKey: true,
      load: async () => (await import('./routes.ts')).keyRoutes,
    },
  ],
}
