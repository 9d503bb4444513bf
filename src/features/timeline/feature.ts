import type { Feature } from '../../daemon/feature.ts'

export const timeline: Feature = {
  routes: [{ areas: ['skein/timeline'], load: async () => (await import('./routes.ts')).routes }],
}
