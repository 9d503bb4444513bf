/** Finds a service's problems, and suggests fixes. */
import { byName, nameList } from '../../base/wording.ts'
import { LOAD_ADVICE, OFFLINE_ADVICE, withoutOfflineAdvice } from '../../formats/missing-image.ts'
import { rebalancesAutomatically } from '../../store/specs/service-labels.ts'
import type { ServiceFacts, TaskFacts } from './facts.ts'
import { since, type Problem } from './problem.ts'
import { blockedSchedule, failedRun, isRunInProgress } from './schedule-problems.ts'
import { siteTitle } from './site-summaries.ts'
import {
  crashLoop,
  crashLoopReason,
  currentTasks,
  finalReason,
  finalTasks,
  hasEnded,
  hasExitedEarly,
  hasFailed,
  isJob,
  previousTask,
  slotKey,
  taskError,
  taskNotice,
  taskReason,
  latestTask,
  oldestTask,
} from './task-history.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'

interface Shortfall {
  readonly missingCount: number
  /** The current tasks that are not running. */
  readonly stopped: readonly TaskFacts[]
  readonly historyOf: (task: TaskFacts) => readonly TaskFacts[]
}

interface Situation {
  /** The service's tasks. Slots without any failure may be omitted. */
  readonly tasks: readonly TaskFacts[]
  readonly isNodeDown: (nodeId: string) => boolean
  readonly nowMs: number
}

export interface ServiceHealth {
  /** Whether the service runs as its spec says. It may still have been moved or rolled back. */
  readonly isConverged: boolean
  readonly problems: readonly Problem[]
}

type Finding = Omit<Problem, 'SubjectID' | 'Subject' | 'State'>

/** Reports why the service has not converged, and any events that need a review. */
export function serviceHealth(service: ServiceFacts, state: Situation): ServiceHealth {
  const subject = { SubjectID: service.ID, Subject: service.Spec.Name }
  const obstacles = findObstacles(service, state)
  const rollback = isPaused(service) ? undefined : rolledBack(service, state)
  const move = volumeMove(service, state)
  const counted = [...obstacles, rollback].filter((finding) => finding !== undefined)
  return {
    isConverged: obstacles.length === 0,
    problems: [
      ...(move === undefined ? [] : [{ ...subject, State: 'moved', ...move }]),
      ...counted.map((finding) => ({ ...subject, State: countText(service), ...finding })),
    ],
  }
}

function countText({ ServiceStatus, SkeinSchedule, siteRun }: ServiceFacts): string {
  if (siteRun !== undefined && SkeinSchedule === undefined)
    return `${siteRun.completed}/${siteRun.total} completed`
  return `${ServiceStatus?.RunningTasks ?? 0}/${ServiceStatus?.DesiredTasks ?? 0}`
}

/** A paused rollout and missing tasks are separate problems, so neither hides the other. */
function findObstacles(service: ServiceFacts, state: Situation): Finding[] {
  if (service.SkeinHold !== undefined) return [{ Kind: 'service-held', ...service.SkeinHold }]
  const { SkeinSchedule: schedule, Spec } = service
  const findings =
    schedule === undefined
      ? [pausedUpdate, taskFinding, pausedRebalance].map((find) => find(service, state))
      : [
          failedRun(Spec.Name, schedule, state.nowMs) ??
            (isRunInProgress(schedule) ? taskFinding(service, state) : undefined),
          blockedSchedule(Spec.Name, schedule, state.nowMs),
        ]
  return findings.filter((finding) => finding !== undefined).map(withAdviceOnce)
}

function withAdviceOnce(finding: Finding): Finding {
  if (finding.Advice !== LOAD_ADVICE) return finding
  return { ...finding, Reason: withoutOfflineAdvice(finding.Reason) }
}

function isPaused({ UpdateStatus }: ServiceFacts): boolean {
  return UpdateStatus?.State.endsWith('paused') === true
}

function pausedUpdate(service: ServiceFacts, { tasks, nowMs }: Situation): Finding | undefined {
  if (!isPaused(service)) return undefined
  const taskId = service.state?.().failure?.taskId
  return {
    Kind: 'rollout-failed',
    Reason: pauseReason(service.UpdateStatus?.Message ?? '', tasks, taskId),
    Advice:
      service.hasFailedLate === true || service.UpdateStatus?.State === 'rollback_paused'
        ? `fix the cause and update again; see: ${listTasks(service)}`
        : `skein service rollback ${service.Spec.Name}`,
    ...since(nowMs, [service.UpdatedAt]),
  }
}

function taskFinding(service: ServiceFacts, state: Situation): Finding | undefined {
  // A large service that is merely starting has thousands of slots, and no history to search.
  const isUneventful = state.tasks.every((task) => !hasEnded(task) && taskError(task) === '')
  if (isUneventful) {
    const slots = { current: state.tasks, final: new Set<TaskFacts>(), historyOf: () => [] }
    return taskProblem(service, { ...state, ...slots })
  }
  const bySlot = Map.groupBy(state.tasks, slotKey)
  const finalIds = new Set(
    service.state?.().finished.map(({ id }) => id) ?? finalTasks(state.tasks).map(({ ID }) => ID),
  )
  const slots = {
    ...state,
    current: currentTasks(state.tasks, new Map([[service.ID, service]])),
    final: new Set(state.tasks.filter(({ ID }) => finalIds.has(ID))),
    historyOf: (task: TaskFacts) => bySlot.get(slotKey(task)) ?? [],
  }
  return failedJob(service, slots) ?? crashingSlot(service, slots) ?? taskProblem(service, slots)
}

interface Slots extends Situation {
  readonly current: readonly TaskFacts[]
  /** The tasks that have ended and will not be restarted. */
  readonly final: ReadonlySet<TaskFacts>
  readonly historyOf: (task: TaskFacts) => readonly TaskFacts[]
}

function failedJob(service: ServiceFacts, slots: Slots): Finding | undefined {
  const failed = isJob(service) ? slots.current.filter((task) => slots.final.has(task)) : []
  const [task] = failed
  if (task === undefined) return undefined
  const sites = [...new Set(failed.flatMap(({ site }) => site ?? []))].toSorted(byName)
  const [Site] = sites
  const where = `${sites.length === 1 ? 'site' : 'sites'} ${nameList(sites.map(siteTitle))}`
  return {
    Kind: 'job-failed',
    Reason: Site === undefined ? taskError(task) : `failed at ${where}: ${taskError(task)}`,
    ...(Site !== undefined && sites.length === 1 && { Site }),
    Advice: adviceFor(service, task, slots.historyOf(task)),
    ...since(slots.nowMs, failed.map(changedAt)),
  }
}

function crashingSlot(service: ServiceFacts, slots: Slots): Finding | undefined {
  for (const task of slots.current) {
    // In these cases, the slot is not being restarted.
    const isWaiting = task.Status.State === 'pending' && taskError(task) !== ''
    if (isWaiting || slots.final.has(task) || slots.isNodeDown(task.NodeID ?? '')) continue
    const crashes = crashLoop(task, slots.historyOf(task), slots.nowMs)
    const [last] = crashes
    if (last === undefined) continue
    return {
      Kind: 'crash-loop',
      Reason: crashLoopReason(last),
      Advice: adviceFor(service, last, crashes),
      ...since(slots.nowMs, crashes.map(changedAt)),
    }
  }
  return undefined
}

/** Explains the first task that has a problem. Tasks that are not running are checked first. */
function taskProblem(service: ServiceFacts, slots: Slots): Finding | undefined {
  const { RunningTasks: running = 0, DesiredTasks: desired = 0 } = service.ServiceStatus ?? {}
  const finished = [...slots.final].filter((task) => !hasFailed(task))
  const missingCount = desired - running - finished.length
  const stopped = slots.current.filter(({ Status }) => Status.State !== 'running')
  // The notice about a moved volume is reported as a problem of its own.
  const suspects = slots.current.filter((task) => taskNotice(task) !== '')
  // The desired count of a job is its concurrency, which it need not reach.
  if (isJob(service)) return explainTask(service, slots, [...stopped, ...suspects])
  if (missingCount <= 0)
    return explainTask(service, slots, suspects) ?? failingSuccessor(service, slots)
  const cause = explainTask(service, slots, [...stopped, ...suspects])
  const { Reason = waitReason(slots, stopped), Advice = listTasks(service) } = cause ?? {}
  const isStarting = cause === undefined && stopped.length > 0 && !stopped.some(hasEnded)
  const missingSince = stopped.map((task) => (hasEnded(task) ? changedAt(task) : task.CreatedAt))
  return {
    Kind: 'replicas-missing',
    Reason,
    Advice,
    ...since(slots.nowMs, missingSince),
    ...(isStarting && { Starting: true }),
    ...awaitedTask(service, { ...slots, missingCount, stopped }),
  }
}

/** Returns the reason of the leader's rules, or else what the first task's node last reported. */
function waitReason({ current }: Slots, stopped: readonly TaskFacts[]): string {
  const wait = current.find((task) => task.SkeinWait)?.SkeinWait
  return wait?.Reason ?? stopped[0]?.Status.Message ?? ''
}

/** An old task runs until its successor is prepared, so the count does not show that this fails. */
function failingSuccessor(service: ServiceFacts, slots: Slots): Finding | undefined {
  for (const task of slots.tasks) {
    if (task.DesiredState !== 'ready' || task.Status.State === 'ready') continue
    const history = slots.historyOf(task)
    // The problem lasts during a retry, but the failures of an earlier update do not count.
    const last = previousTask(task, history)
    const isRetry = last !== undefined && hasFailed(last) && last.specVersion === task.specVersion
    const failed = hasFailed(task) || taskError(task) !== '' ? task : isRetry && last
    if (failed === false) continue
    const wait = task.SkeinWait === undefined ? '' : ` (${task.SkeinWait.Reason})`
    return {
      Kind: 'task-problem',
      Reason: `a new task cannot start${wait}: ${taskError(failed) || failed.Status.State}`,
      Advice: adviceFor(service, failed, history),
      ...since(slots.nowMs, [changedAt(failed)]),
    }
  }
  return undefined
}

function explainTask(
  service: ServiceFacts,
  slots: Slots,
  suspects: readonly TaskFacts[],
): Finding | undefined {
  for (const task of suspects) {
    const history = slots.historyOf(task)
    const Reason = slots.final.has(task)
      ? finalReason(task)
      : taskReason(task, history, slots.nowMs)
    if (Reason === '') continue
    const Advice = adviceFor(service, task, history)
    return { Kind: 'task-problem', Reason, Advice, ...since(slots.nowMs, [changedAt(task)]) }
  }
  return undefined
}

function changedAt({ Status }: TaskFacts): string {
  return Status.Timestamp
}

/** A paused request has already been reported to its client, but no client watches the label. */
function pausedRebalance(service: ServiceFacts, { tasks }: Situation): Finding | undefined {
  const { SkeinRebalance: rebalance, Spec } = service
  if (rebalance?.State !== 'paused' || !rebalancesAutomatically(Spec.Labels)) return undefined
  const Advice = `fix the cause, then run: skein service rebalance ${Spec.Name}`
  const taskId = rebalance.Moves.findLast(({ State }) => State === 'failed')?.TaskID
  const Reason = `rebalancing ${pauseReason(rebalance.Message, tasks, taskId)}`
  return { Kind: 'rebalance-paused', Reason, Advice }
}

/** The service looks healthy after an automatic rollback, but does not run what was deployed. */
function rolledBack(service: ServiceFacts, { nowMs }: Situation): Finding | undefined {
  if (service.wasRolledBack !== true) return undefined
  return {
    Kind: 'rollout-failed',
    Reason: 'the last update failed and was rolled back',
    Advice:
      'update the service with a fix, or without options to keep the old version; ' +
      `for the cause: ${listTasks(service)}`,
    ...since(nowMs, [service.UpdateStatus?.StartedAt]),
  }
}

/** Reports a task that moved to another node and runs without its slot's volume data. */
function volumeMove({ Spec }: ServiceFacts, { tasks }: Situation): Finding | undefined {
  const { SkeinVolumeMove: move, volumeRemovals = [] } =
    tasks.find((task) => task.SkeinVolumeMove !== undefined) ?? {}
  if (move === undefined) return undefined
  const { Name: name, Mode: mode } = Spec
  // With several replicas, the user has to find out which of them have moved.
  const wayBack =
    (mode?.Replicated?.Replicas ?? 1) === 1 &&
    Spec.Labels?.[PER_SITE_LABEL] === undefined &&
    move.NodeID !== ''
      ? `to move back, scale to 0 and accept with --node ${move.NodeID}; `
      : ''
  // Each removal brings up the next, and the last one whatever is left to accept.
  const [removal] = volumeRemovals
  const Advice =
    removal === undefined
      ? `${wayBack}to accept: skein service accept-volumes ${name}`
      : `${wayBack}recover what you need from the kept data, then free its space: ${removal}`
  return { Kind: 'volume-moved', Reason: move.Message, Advice }
}

function listTasks({ Spec }: ServiceFacts): string {
  return `skein service ps --no-trunc ${Spec.Name}`
}

/** Chooses the advice by the state that the task or its predecessor reached. */
function adviceFor(service: ServiceFacts, current: TaskFacts, tasks: readonly TaskFacts[]): string {
  const { Name: name } = service.Spec
  const task = taskError(current) === '' ? (previousTask(current, tasks) ?? current) : current
  const { State: taskState, ContainerStatus: container, Err: error = '' } = task.Status
  if (taskState === 'pending') return `to see what would help: skein explain ${name}`
  if (hasExitedEarly(task)) {
    return (
      `keep the program in the foreground; if it is meant to finish: ` +
      `skein service update --restart-condition on-failure ${name}`
    )
  }
  if (taskState === 'running' && (service.Endpoint.Ports ?? []).length > 0) {
    return `check which port and address the program listens on: skein logs ${name}`
  }
  const wasStopped = ['rejected', 'orphaned', 'shutdown'].includes(taskState)
  if (container !== undefined && !wasStopped) return `skein logs ${name}`
  // Nodes report only the message of the error that prevented them from preparing a task.
  const lacksImage = /image .*not found|No such image/.test(error) || error.includes(OFFLINE_ADVICE)
  if (lacksImage) return LOAD_ADVICE
  return listTasks(service)
}

/** Returns the `AwaitedTask` field if a rollout explains all the missing replicas. */
function awaitedTask(
  service: ServiceFacts,
  { missingCount, stopped, historyOf }: Shortfall,
): Pick<Problem, 'AwaitedTask'> {
  if (missingCount > Math.min(stopped.length, batchSize(service))) return {}
  const isFailing = stopped.some((task) => {
    return hasFailed(task) || hasFailed(previousTask(task, historyOf(task)) ?? task)
  })
  const oldest = oldestTask(stopped)
  return isFailing || oldest === undefined ? {} : { AwaitedTask: oldest.ID }
}

/** Returns how many replicas the rollout may replace at a time, or 0 if there is none. */
function batchSize({ Spec, UpdateStatus, SkeinRebalance }: ServiceFacts): number {
  const isRollback = UpdateStatus?.State === 'rollback_started'
  if (!isRollback && UpdateStatus?.State !== 'updating' && SkeinRebalance?.State !== 'running') {
    return 0
  }
  const config = (isRollback ? Spec.RollbackConfig : Spec.UpdateConfig) ?? { Parallelism: 1 }
  const { Parallelism: parallelism = 0 } = config
  return parallelism === 0 ? Infinity : parallelism
}

/**
 * Appends the error of the task that paused a rollout. Restarts soon push that task out of the
 * history, and the latest failure is then used instead.
 */
function pauseReason(message: string, tasks: readonly TaskFacts[], taskId?: string): string {
  const failed = tasks.filter((task) => hasFailed(task) && taskError(task) !== '')
  const culprit = failed.find(({ ID }) => ID === taskId)
  if (culprit !== undefined) return `${message}: ${taskError(culprit)}`
  const last = latestTask(failed)
  return last === undefined ? message : `${message}; last error: ${taskError(last)}`
}
