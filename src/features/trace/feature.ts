/** Traces the programs, connections and OOM kills of tasks. */
import { SwarmError } from '../../base/errors.ts'
import type { TraceComponents } from './api-types.ts'
import type { Feature } from '../../daemon/feature.ts'

export const trace: Feature<TraceComponents> = {
  routes: [
    {
      areas: ['skein/trace'],
      load: async () => (await import('./routes.ts')).traceRoutes,
    },
  ],
  open: ({ swarm }) => ({
    components: {
      tracer: {
        trace(...request) {
          if (swarm.attachment !== undefined) return swarm.attachment.tracer.trace(...request)
          throw new SwarmError('NOT_SWARM_MEMBER', 'trace: this node is not part of a swarm')
        },
      },
    },
  }),
}
