/** Connects a client to a port of a task, whether or not it is published. */
import type { Feature } from '../../daemon/feature.ts'
import type { PortForwardComponents } from './routes.ts'

export const portForward: Feature<PortForwardComponents> = {
  routes: [
    {
      areas: ['skein/port-forward'],
      isRelayed: true,
      load: async () => (await import('./routes.ts')).portForwardRoutes,
    },
  ],
  open: ({ engine: { runtimes } }) => ({ components: { runtimes } }),
}
