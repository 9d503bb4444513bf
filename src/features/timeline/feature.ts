/** Records what happens on each node's disk. See docs/internals/features/timeline.md. */
import type { Feature } from '../../daemon/feature.ts'
import type { TimelineComponents } from './collect.ts'

export const timeline: Feature<TimelineComponents> = {
  routes: [{ areas: ['skein/timeline'], load: async () => (await import('./routes.ts')).routes }],
  problems: {
    kinds: ['unclean-restart'],
    load: async () => (await import('./problems.ts')).restartProblems,
  },
  open: async (node) => (await import('./open-timeline.ts')).openTimeline(node),
}
