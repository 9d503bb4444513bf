/** Finds what is wrong with a service, and suggests a fix, for `skein status`. */
import { rebalancesAutomatically } from '../../../store/specs/service-labels.ts'
import type { ServiceJson, TaskJson } from '../../client/swarm-api.ts'
import { currentTasks, finalTasks, hasExitedEarly, hasFailed, isJob } from '../../task-slots.ts'
import { previousTask, slotKey, taskError, taskNotice, taskReason } from '../../task-slots.ts'

export interface Problem {
  readonly Subject: string
  readonly State: string
  readonly Reason: string
  /** A command to run or an action to take. */
  readonly Advice: string
  /** Set if the operator has chosen this state, in which case it does not fail `--check`. */
  readonly Intended?: true
}

/** A service's tasks and the current time. */
interface ServiceState {
  readonly tasks: readonly TaskJson[]
  readonly nowMs: number
}

/** Returns the service's most important problem, or undefined if it has none. */
export function serviceProblem(service: ServiceJson, state: ServiceState): Problem | undefined {
  const { ServiceStatus, UpdateStatus, Spec, SkeinHold } = service
  const { RunningTasks: running = 0, DesiredTasks: desired = 0 } = ServiceStatus ?? {}
  const subject = { Subject: Spec.Name, State: `${running}/${desired}` }
  if (SkeinHold !== undefined) return { ...subject, ...SkeinHold }
  if (UpdateStatus?.State.endsWith('paused') === true) {
    const Advice = `skein service rollback ${Spec.Name}`
    return { ...subject, Reason: `update paused: ${UpdateStatus.Message}`, Advice }
  }
  const finished = finalTasks(state.tasks).filter((task) => !hasFailed(task))
  // The desired count of a job is its concurrency, which it need not reach.
  const lacksTasks = !isJob(service) && running + finished.length < desired
  const problem = taskProblem(service, state, { lacksTasks }) ?? rebalanceProblem(service)
  return problem && { ...subject, ...problem }
}

/** A paused request has already been reported to its client, but no client watches the label. */
function rebalanceProblem(service: ServiceJson): Pick<Problem, 'Reason' | 'Advice'> | undefined {
  const { SkeinRebalance: rebalance, Spec } = service
  if (rebalance?.State !== 'paused' || !rebalancesAutomatically(Spec.Labels)) return undefined
  const Advice = `${listTasks(service)}, fix the cause, then: skein service rebalance ${Spec.Name}`
  return { Reason: `rebalancing ${rebalance.Message}`, Advice }
}

/** Explains the first task that is in trouble, looking at those that are not running first. */
function taskProblem(
  service: ServiceJson,
  state: ServiceState,
  { lacksTasks }: { readonly lacksTasks: boolean },
): Pick<Problem, 'Reason' | 'Advice'> | undefined {
  const current = currentTasks(state.tasks, new Map([[service.ID, service]]))
  const stopped = current.filter(({ Status }) => Status.State !== 'running')
  const suspects = [
    ...(lacksTasks || isJob(service) ? stopped : []),
    ...current.filter(({ Status }) => Status.State === 'running'),
  ]
  const slots = Map.groupBy(state.tasks, slotKey)
  for (const task of suspects) {
    const tasks = slots.get(slotKey(task)) ?? []
    // The notice about a moved volume is reported as a problem of its own.
    if (task.Status.State === 'running' && taskError(task) !== taskNotice(task)) continue
    const Reason = taskReason(task, tasks, state.nowMs)
    if (Reason === '') continue
    return { Reason, Advice: adviceFor(service, task, { ...state, tasks }) }
  }
  if (!lacksTasks) return undefined
  return { Reason: stopped[0]?.Status.Message ?? '', Advice: listTasks(service) }
}

function listTasks({ Spec }: ServiceJson): string {
  return `skein service ps --no-trunc ${Spec.Name}`
}

/** Chooses the advice by how far the task, or the one that it replaces, got. */
function adviceFor(service: ServiceJson, current: TaskJson, state: ServiceState): string {
  const { Name: name, TaskTemplate: template } = service.Spec
  const task = taskError(current) === '' ? (previousTask(current, state.tasks) ?? current) : current
  const { State: taskState, ContainerStatus: container, Err: error = '' } = task.Status
  if (taskState === 'pending') return `to see what would help: skein explain ${name}`
  if (hasExitedEarly(task)) {
    return (
      `keep the program in the foreground (see: skein logs ${name}); if it is meant to finish: ` +
      `skein service update --restart-condition on-failure ${name}`
    )
  }
  if (taskState === 'running' && (service.Endpoint.Ports ?? []).length > 0) {
    return `check which port and address the program listens on: skein logs ${name}`
  }
  if (container !== undefined) return `skein logs ${name}`
  // Nodes report only the text of the error that kept them from preparing a task.
  if (/image .*not found|No such image/.test(error)) {
    const [image] = template.ContainerSpec.Image.split('@', 1)
    return `load an archive that contains ${image}: skein image load --input FILE`
  }
  return listTasks(service)
}
