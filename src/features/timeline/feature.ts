/**
 * Records what happens on each node's disk.
 *
 * It does not use the Raft log, because the events that matter most happen without a quorum. Every
 * manager records the swarm's problems, and `merge.ts` drops the duplicates, so the history
 * outlives any one manager. Unlike other features, the recorder is always loaded.
 *
 * Known weaknesses:
 * - An entry is lost if the power fails before it is synced, and so is a deployment if every
 *   manager loses power between storing and applying it.
 * - Managers whose clocks differ by more than a problem lasts can show it twice.
 * - A node that is downgraded after a crash reports an unclean restart when it is upgraded again.
 */
import type { Feature } from '../../daemon/feature.ts'
import type { TimelineComponents } from './collect.ts'

export const timeline: Feature<TimelineComponents> = {
  routes: [{ areas: ['skein/timeline'], load: async () => (await import('./routes.ts')).routes }],
  problems: {
    kinds: [
      // The node has started after a power cut or a crash. This lasts only until its alert is
      // queued. → Run `skein timeline --node NODE`.
      'unclean-restart',
    ],
    load: async () => (await import('./problems.ts')).restartProblems,
  },
  open: async (node) => (await import('./open-timeline.ts')).openTimeline(node),
}
