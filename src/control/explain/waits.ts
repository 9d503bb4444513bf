/** Finds the reasons, other than the lack of a suitable node, why a service or task waits. */
import { pluralise, shellWord } from '../../base/wording.ts'
import { shouldRestart } from '../../store/specs/restart-policy.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import { NO_INGRESS_TEXT } from '../allocator/ingress.ts'
import { resolveAttachments } from '../allocator/networks.ts'
import { allocatePorts } from '../allocator/published-ports.ts'
import { hasStopped } from '../model/node-condition.ts'
import { taskWait } from '../slot/reason.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import { isJob, jobSize, replicasOf, serviceMode } from '../model/service-mode.ts'
import type { Plan } from '../plan/plan.ts'
import { byAge, shouldRun } from '../model/task-state.ts'
import { censusNote, siteCensus, totalCount, type SiteCensus } from '../state/site-state.ts'
import { holdAdvice, holdReason } from '../volumes/restored-volumes.ts'
import { wallTimeText } from '../../base/clock.ts'
import { isBetweenRuns } from '../../store/tables/schedule-status.ts'
import { outstandingNodes, outstandingText } from '../state/late-slots.ts'
import { isWaitingStandby } from '../../store/specs/standby.ts'
import { SITE_LABEL } from '../../store/specs/node-labels.ts'
import { PER_SITE_LABEL, isPerSite } from '../../store/specs/site-replicas.ts'
import { dependencyWaits } from '../state/site-dependencies.ts'

export interface Wait {
  readonly reason: string
  /** The rule that gives the reason (`slot/rules.ts`), if the wait is the leader's decision. */
  readonly rule?: string | undefined
  /** A task's own error. It is kept apart, because parts of it are hidden from read-only users. */
  readonly error?: string | undefined
  readonly advice?: string | undefined
}

/** Explains why the service's endpoint cannot be allocated. `reason` is the allocator's. */
export function allocationWait(plan: Plan, service: Service, reason: string): Wait {
  if (reason === NO_INGRESS_TEXT) return { reason }
  if (typeof allocatePorts(plan, service) === 'string') {
    return { reason, advice: 'publish a different port, or remove it from the service that has it' }
  }
  if (typeof resolveAttachments(plan, service.spec) === 'string') {
    const command = `skein service update --network-rm NETWORK ${shellWord(service.spec.Name)}`
    return { reason, advice: `create the network, or detach the service from it: ${command}` }
  }
  return addressWait(reason)
}

export function addressWait(reason: string): Wait {
  const advice = 'remove something else from the network, or use a network with a larger range'
  return { reason, advice }
}

/** Returns the reasons that concern the whole service. `tasks` are its current tasks. */
export function serviceWaits(plan: Plan, service: Service, tasks: readonly Task[]): Wait[] {
  const hold = holdReason(service)
  if (hold !== undefined) return [{ reason: hold, advice: holdAdvice(service.spec.Name) }]
  const census = siteCensus(plan.store, service)
  const unmet = dependencyWaits(plan.store, service)
  const countWait = isJob(service.spec) ? jobWait : replicaWait
  const counts = unmet.length > 0 ? unmet : [countWait(plan, service, tasks)]
  const waits = isJob(service.spec)
    ? counts
    : [...counts, updateWait(plan, service, tasks), lateWait(plan, service), rebalanceWait(service)]
  return [census && siteWait(census), ...waits].filter((wait) => wait !== undefined)
}

function siteWait(census: SiteCensus): Wait | undefined {
  const note = censusNote(census)
  const label = `give its nodes a site: skein node update --label-add ${SITE_LABEL}=NAME NODE`
  if (note === undefined) return undefined
  return { reason: `the service is ${note}`, advice: census.sites.length === 0 ? label : undefined }
}

function replicaWait({ store }: Plan, service: Service, tasks: readonly Task[]): Wait | undefined {
  const { spec } = service
  if (serviceMode(spec) !== 'replicated') return undefined
  if (replicasOf(spec) === 0) {
    const advice = isPerSite(store, spec)
      ? `skein service update --label-add ${PER_SITE_LABEL}=1 ${shellWord(spec.Name)}`
      : `skein service scale ${shellWord(`${spec.Name}=1`)}`
    return { reason: 'the service is scaled to 0 replicas', advice }
  }
  const missing = totalCount(store, service) - new Set(tasks.map(({ slot }) => slot)).size
  if (missing <= 0) return undefined
  return { reason: `the leader has yet to create ${pluralise(missing, 'task')}` }
}

function updateWait(plan: Plan, service: Service, tasks: readonly Task[]): Wait | undefined {
  const { state = 'completed', message } = service.updateStatus ?? {}
  if (state.endsWith('completed')) return undefined
  const outdated = tasks.filter((task) => isDirty(plan, service, task)).length
  const progress = `with ${pluralise(outdated, 'task')} left to replace`
  if (service.canary !== undefined) return { reason: `${message}, ${progress}` }
  if (!state.endsWith('paused')) {
    return {
      reason: `${state === 'updating' ? 'an update' : 'a rollback'} is under way, ${progress}`,
    }
  }
  const failed = plan
    .tasksOfService(service.id)
    .filter(
      ({ specVersion, status }) => specVersion === service.specVersion && isTerminal(status.state),
    )
    .toSorted(byAge)
    .findLast(({ status }) => status.err !== undefined)
  const rollback = `, or undo the update: skein service rollback ${shellWord(service.spec.Name)}`
  return {
    reason: `${message}, ${progress}`,
    error: failed?.status.err,
    advice: `fix the cause and update the service again${state === 'paused' ? rollback : ''}`,
  }
}

function lateWait({ store }: Plan, service: Service): Wait | undefined {
  const nodes = outstandingNodes(store, service)
  return nodes.length === 0 ? undefined : { reason: `the service is ${outstandingText(nodes)}` }
}

function rebalanceWait({ spec, rebalanceStatus: status }: Service): Wait | undefined {
  if (status?.state === 'running') return { reason: `rebalancing: ${status.message}` }
  if (status?.state !== 'paused') return undefined
  const advice = `to try again: skein service rebalance ${shellWord(spec.Name)}`
  return { reason: `rebalancing ${status.message}`, advice }
}

function jobWait({ store }: Plan, service: Service, tasks: readonly Task[]): Wait | undefined {
  if (isBetweenRuns(service)) {
    const { nextMs, obstacle = 'its schedule is off' } = service.scheduleStatus ?? {}
    const next = nextMs === undefined ? obstacle : `the next one is at ${wallTimeText(nextMs)}`
    return { reason: `the job is between runs, and ${next}`, advice: forceUpdate(service) }
  }
  if (service.jobStatus?.restored !== undefined) {
    const reason =
      'the job was restored from a backup or rolled back, and does not run again by itself'
    return { reason, advice: forceUpdate(service) }
  }
  if (serviceMode(service.spec) !== 'replicated-job') return undefined
  const { concurrent } = jobSize(service.spec)
  const unstarted = totalCount(store, service) - new Set(tasks.map(({ slot }) => slot)).size
  if (unstarted <= 0) return undefined
  const limit = `the job runs ${concurrent} at a time (--max-concurrent)`
  return { reason: `${pluralise(unstarted, 'more task')} will start later, because ${limit}` }
}

function forceUpdate({ spec, scheduleStatus }: Service): string {
  if (scheduleStatus) return `to run it now: skein service run ${shellWord(spec.Name)}`
  return `to run it again: skein service update --force ${shellWord(spec.Name)}`
}

/**
 * Explains why a task that has a node is not running, or is about to leave. The leader's rules have
 * the reason, unless the task is up to its node. Returns undefined if it is running, or is done.
 */
export function assignedWait(plan: Plan, service: Service, task: Task): Wait | undefined {
  const { state, err: error, message } = task.status
  if (message === 'held' && shouldRun(task) && !hasStopped(plan, task))
    return { reason: error ?? 'held' }
  const { rule, reason } = taskWait(plan.store, task, Date.parse(plan.context.at)) ?? {}
  const advice = rule === 'restart' ? logsAdvice(service) : undefined
  if (reason !== undefined) return { rule, reason, error, advice }
  if (isTerminal(state)) return endedWait(service, task)
  if (hasStopped(plan, task))
    return { reason: `the node is down or has been removed; the task was last seen ${state}` }
  if (!shouldRun(task)) return { reason: 'stopping' }
  if (isWaitingStandby(task)) return { reason: 'standing by', error }
  return state === 'running' ? undefined : startWait(plan, service, task)
}

function startWait(plan: Plan, service: Service, task: Task): Wait {
  const { state, err: error, health } = task.status
  if (health === 'starting') return { reason: 'waiting for its health check to pass', error }
  // A node says in the task's status if it is waiting for something, such as a lease.
  if (error?.startsWith('waiting for ') === true) return { reason: error }
  const lastError = plan.get('tasks', task.predecessor ?? '')?.status.err
  if (error !== undefined || lastError === undefined)
    return { reason: `starting up (${state})`, error }
  return { reason: 'restarting after an error', error: lastError, advice: logsAdvice(service) }
}

function endedWait(service: Service, task: Task): Wait | undefined {
  const { state, err: error } = task.status
  if (state === 'complete' && isJob(service.spec)) return undefined
  const ended = `ended in the state ${state}`
  if (state === 'shutdown' || shouldRestart(task)) return { reason: ended, error }
  const reason = `${ended}, and the restart policy allows no further attempt`
  return { reason, error, advice: forceUpdate(service) }
}

function logsAdvice({ spec }: Service): string {
  return `see its output: skein logs ${shellWord(spec.Name)}`
}
