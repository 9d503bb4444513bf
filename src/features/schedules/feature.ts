/**
 * Runs jobs on a schedule or on request.
 *
 * Schedules have a loop of their own, so that the planner never depends on the wall clock. A run is
 * an iteration of the job, and the planner creates tasks only while `scheduleStatus` has one in
 * progress.
 */
import type { Feature } from '../../daemon/feature.ts'
import { TaskDirectories } from '../../runtime/task-directory.ts'
import type { Loop } from '../../store/loops/loop.ts'
import { TASK_RUNNING_METHOD } from './methods.ts'
import type { ScheduleComponents } from './schedule-loop.ts'

export const schedules: Feature = {
  routes: [
    {
      areas: ['skein/services'],
      needsDataKey: true,
      load: async () => (await import('./routes.ts')).jobRoutes,
    },
  ],
  open({ base, engine, options, whileMember }) {
    whileMember(({ nodeId, store, proposer, mesh, loops }, running, agent) => {
      // An agent that has just started has its statuses from disk, so check the process as well.
      const runsHere = async (taskId: string): Promise<boolean> => {
        const task = agent()
          .tasks()
          .find(({ id }) => id === taskId)
        if (task?.status.state !== 'running') return false
        const directory = new TaskDirectories(options.dataDirectory).path(task.id)
        return (await engine.runtimes.inspect(directory)).state === 'running'
      }
      mesh.handle(TASK_RUNNING_METHOD, runsHere)
      const isRunning: ScheduleComponents['isRunning'] = (task, signal) =>
        task.nodeId === nodeId
          ? runsHere(task.id)
          : mesh.request(task.nodeId, TASK_RUNNING_METHOD, task.id, { signal })
      running.use(loops.add(scheduleLoop({ ...base, nodeId, store, proposer, isRunning })))
    })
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
