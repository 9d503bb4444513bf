/** Runs jobs on a schedule or on request. See docs/internals/features/schedules.md. */
import type { Feature } from '../../daemon/feature.ts'
import type { Loop } from '../../store/loops/loop.ts'
import type { ScheduleComponents } from './schedule-loop.ts'

export const schedules: Feature = {
  routes: [
    {
      areas: ['skein/services'],
      needsDataKey: true,
      load: async () => (await import('./routes.ts')).jobRoutes,
    },
  ],
  open({ base, whileMember }) {
    whileMember(({ store, proposer, loops }, running) =>
      running.use(loops.add(scheduleLoop({ ...base, store, proposer }))),
    )
    return { components: {} }
  },
}

export function scheduleLoop(components: ScheduleComponents): Loop {
  const { store } = components
  return {
    name: 'job schedules',
    runsOn: 'leader',
    wakesOn: ({ table, after }) => table === 'services' && after?.scheduleStatus !== undefined,
    // While one job fails, the others are only planned as often as it is retried.
    backoff: { minMs: 50, maxMs: 1_000 },
    isNeeded: (isRunning) => isRunning || store.list('services').some((job) => job.scheduleStatus),
    load: async (context) => {
      const { ScheduleLoop } = await import('./schedule-loop.ts')
      return new ScheduleLoop({ ...components, ...context })
    },
  }
}
