/** Before a run, the leader asks a dependency's node whether its task is really running. */
import * as z from 'zod'
import { meshMethod } from '../../base/mesh-method.ts'

/** The request is a task ID. */
export const TASK_RUNNING_METHOD = meshMethod({
  name: 'schedules.taskRunning',
  callers: 'managers',
  request: () => z.string(),
  response: () => z.boolean(),
})
