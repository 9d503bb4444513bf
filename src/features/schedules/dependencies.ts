/**
 * Checks the dependencies of a run that is due. After a power cut, the store says that a task is
 * running until its node reports otherwise, so only the node's own answer counts.
 */
import type { ClockAndLog } from '../../base/components.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { isSwarmError } from '../../base/errors.ts'
import { serviceCounts } from '../../control/commands/commands.ts'
import { isGlobal, isJob, replicasOf } from '../../control/orchestrator/service-mode.ts'
import { isDirty } from '../../control/orchestrator/outdated-tasks.ts'
import { isLost } from '../../control/orchestrator/slots.ts'
import { byAge, shouldRun } from '../../control/task-state.ts'
import { slotKeyOf } from '../../control/indexes/slot-index.ts'
import { features } from '../../store/features.ts'
import { jobDependencies, type JobDependency } from '../../store/specs/job-dependencies.ts'
import { activeRun, type ScheduleStatus } from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { shownTasks } from '../../store/specs/standby.ts'
import { totalCount } from '../../control/sites/site-counts.ts'

/** Other jobs are not planned while the leader waits for an answer. */
const ANSWER_TIMEOUT_MS = 5_000

/** One running task is enough. Others are asked once the store shows that these are gone. */
const ASKED_TASKS_MAX = 3

export interface DependencyComponents extends ClockAndLog {
  readonly store: StoreView
  /** Asks the task's node. @throws SwarmError if it cannot be reached */
  readonly isRunning: (task: Task, signal: AbortSignal) => Promise<boolean>
}

type Components = DependencyComponents & { readonly signal: AbortSignal }

/** Returns why the job's run for the time `dueMs` must wait, if it must. */
export async function unmetDependency(
  components: Components,
  job: Service,
  dueMs: number,
): Promise<string | undefined> {
  if (!features(components.store).jobDependencies) return undefined
  for (const dependency of jobDependencies(job.spec.Labels)) {
    const problem = await problemOf(components, dependency, dueMs)
    if (problem !== undefined) return `its dependency ${dependency.name} ${problem}`
  }
  return undefined
}

async function problemOf(
  components: Components,
  { name, mustComplete }: JobDependency,
  dueMs: number,
): Promise<string | undefined> {
  const { store } = components
  const [service] = store.find('services', 'name', name)
  if (service === undefined) return 'does not exist'
  if (service.scheduleStatus !== undefined)
    return hasRunDue(service.scheduleStatus, dueMs) ? 'has yet to finish its own run' : undefined
  if (replicasOf(service.spec) === 0) return undefined
  const all = shownTasks(store.find('tasks', 'serviceId', service.id))
  // A server that exited with status 0 and is being restarted is not ready.
  if ((mustComplete || isJob(service.spec) || !all.some(shouldRun)) && hasCompleted(store, service))
    return undefined
  if (mustComplete) return 'has not completed'
  const tasks = all
    .filter((task) => task.status.state === 'running' && shouldRun(task) && !isLost(store, task))
    .slice(0, ASKED_TASKS_MAX)
  const answers = await Promise.all(tasks.map((task) => isConfirmed(components, task)))
  return answers.includes(true) ? undefined : 'is not ready'
}

/** Later runs do not count, so that a frequent job cannot hold up its dependents forever. */
function hasRunDue(status: ScheduleStatus, dueMs: number): boolean {
  const times = [activeRun(status)?.scheduledMs, status.queuedMs, status.nextMs]
  return times.some((timeMs) => timeMs !== undefined && timeMs <= dueMs)
}

function hasCompleted(store: StoreView, service: Service): boolean {
  const { spec } = service
  const { completedTasks, desiredTasks } = serviceCounts(store, service)
  if (isJob(spec))
    return isGlobal(spec)
      ? completedTasks > 0 && desiredTasks === 0
      : completedTasks >= totalCount(store, service)
  const tasks = store.find('tasks', 'serviceId', service.id).toSorted(byAge)
  const results = tasks.filter((task) => isTerminal(task.status.state))
  const latest = [...new Map(results.map((task) => [slotKeyOf(task), task])).values()]
  const finished = latest.filter(
    (task) => task.status.state === 'complete' && !isDirty(store, service, task),
  )
  return finished.length >= Math.max(1, desiredTasks)
}

async function isConfirmed(
  { clock, log, signal, isRunning }: Components,
  task: Task,
): Promise<boolean> {
  using timeout = deadline(clock, ANSWER_TIMEOUT_MS, 'dependency check', signal)
  try {
    return await rejectOnAbort(timeout.signal, isRunning(task, timeout.signal))
  } catch (error) {
    if (signal.aborted || !isSwarmError(error)) throw error
    log.debug({ peer: task.nodeId, task: task.id, err: error }, 'a node did not confirm its task')
    return false
  }
}
