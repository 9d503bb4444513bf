/**
 * Checks the dependencies of a run that is due. After a power cut, the store says that a task is
 * running until its node reports otherwise, so only the node's own answer counts.
 */
import type { ClockAndLog } from '../../base/components.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { isSwarmError } from '../../base/errors.ts'
import { nameList, pluralise } from '../../base/wording.ts'
import { isJob, replicasOf } from '../../control/model/service-mode.ts'
import { serviceState } from '../../control/state/service-state.ts'
import { siteState, siteCensus } from '../../control/state/site-state.ts'
import { features } from '../../store/features.ts'
import { jobDependencies, type JobDependency } from '../../store/specs/job-dependencies.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import {
  activeRun,
  type OmittedSites,
  type ScheduleStatus,
} from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'

/** Other jobs are not planned while the leader waits for an answer. */
const ANSWER_TIMEOUT_MS = 5_000

/** One running task is enough. Others are asked once the store shows that these are gone. */
const ASKED_TASKS_MAX = 3

/** The most sites that a message names. */
const NAMES_MAX = 10

export interface DependencyComponents extends ClockAndLog {
  readonly store: StoreView
  /** Asks the task's node. @throws SwarmError if it cannot be reached */
  readonly isRunning: (task: Task, signal: AbortSignal) => Promise<boolean>
}

type Components = DependencyComponents & { readonly signal: AbortSignal }

export interface Readiness {
  /** Why the run must wait, if it must. */
  readonly reason: string | undefined
  /** Present if the run could start now at all sites but these. */
  readonly omitted?: OmittedSites
}

/**
 * Checks the job's run for the time `dueMs`. If both the job and a dependency have replicas at each
 * site, each site depends on its own.
 */
export async function checkDependencies(
  components: Components,
  job: Service,
  dueMs: number,
): Promise<Readiness> {
  const { store } = components
  if (!features(store).jobDependencies) return { reason: undefined }
  const { sites = [], awaited = [], unavailable = [] } = siteCensus(store, job) ?? {}
  const { local = [], shared = [] } = Object.groupBy(jobDependencies(job.spec.Labels), (each) => {
    const [service] = store.find('services', 'name', each.name)
    return sites.length > 0 && service && isPerSite(store, service.spec) ? 'local' : 'shared'
  })
  const reason = await unmetDependency(components, shared, { dueMs })
  if (reason !== undefined || local.length === 0) return { reason }
  const reasons = await Promise.all(
    awaited.map((site) => unmetDependency(components, local, { dueMs, site })),
  )
  const first = reasons.find((each) => each !== undefined)
  if (first === undefined)
    return { reason, ...(unavailable.length > 0 && { omitted: { sites: unavailable } }) }
  const unready = awaited.filter((_, position) => reasons[position] !== undefined)
  const alike = awaited.filter((_, position) => reasons[position] === first)
  const cause = `${first} at ${alike.length === 1 ? 'site' : 'sites'} ${nameList(alike, NAMES_MAX)}`
  if (unready.length === awaited.length) return { reason: cause }
  const share = `${unready.length} of ${pluralise(sites.length, 'site')}`
  const failure = `it skipped ${share}, because ${cause}`
  return { reason: cause, omitted: { sites: [...unready, ...unavailable], failure } }
}

interface Scope {
  readonly dueMs: number
  readonly site?: string
}

async function unmetDependency(
  components: Components,
  dependencies: readonly JobDependency[],
  scope: Scope,
): Promise<string | undefined> {
  for (const dependency of dependencies) {
    const problem = await problemOf(components, dependency, scope)
    if (problem !== undefined) return `its dependency ${dependency.name} ${problem}`
  }
  return undefined
}

async function problemOf(
  components: Components,
  { name, mustComplete }: JobDependency,
  { dueMs, site: jobSite }: Scope,
): Promise<string | undefined> {
  const { store } = components
  const [service] = store.find('services', 'name', name)
  if (service === undefined) return 'does not exist'
  if (service.scheduleStatus !== undefined)
    return hasRunDue(service.scheduleStatus, dueMs) ? 'has yet to finish its own run' : undefined
  if (replicasOf(service.spec) === 0) return undefined
  // A site at which the dependency does not run relies on the other sites.
  const site = jobSite && siteState(store, service, jobSite) !== 'absent' ? jobSite : undefined
  const { desired, isCompleted, isFinished, serving } = serviceState(store, service, site)
  // A service that has no site to run at has not done its work.
  const hasWork = desired > 0 || isJob(service.spec)
  if (hasWork && (mustComplete ? isCompleted : isFinished)) return undefined
  if (mustComplete) return 'has not completed'
  const tasks = serving.slice(0, ASKED_TASKS_MAX)
  const answers = await Promise.all(tasks.map((task) => isConfirmed(components, task)))
  return answers.includes(true) ? undefined : 'is not ready'
}

/** Later runs do not count, so that a frequent job cannot hold up its dependents forever. */
function hasRunDue(status: ScheduleStatus, dueMs: number): boolean {
  const times = [activeRun(status)?.scheduledMs, status.queuedMs, status.nextMs]
  return times.some((timeMs) => timeMs !== undefined && timeMs <= dueMs)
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
