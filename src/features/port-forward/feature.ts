/**
 * Connects a client to a port of a task, whether or not it is published.
 *
 * The task's node connects from inside the container's network namespace, so the traffic passes no
 * firewall and the image does not need any tools.
 *
 * Known weaknesses: access is checked only when a connection opens. Connections are not
 * multiplexed, so each one over SSH starts a process. An audit event that fails to commit is not
 * repeated.
 */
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
