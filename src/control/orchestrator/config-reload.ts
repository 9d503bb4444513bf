/**
 * Updates that replace no task: where a service's label asks for it, and nothing but the sources of
 * its configs changes, running containers get the new contents (`store/specs/service-labels.ts`).
 *
 * The leader writes the configs into the task; its node gives them to the container, sends the
 * signal, and reports `TaskStatus.reload`. Until then the task counts as one that is being updated.
 */
import { configSignal } from '../../store/specs/service-labels.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan.ts'
import { isSameTemplate } from './task-template.ts'

/**
 * Whether other configs make the task's spec that of its service, and its container can get them.
 */
export function canReload(plan: Plan, service: Service, task: Task): boolean {
  const { Labels: labels, TaskTemplate: template } = service.spec
  const { state } = task.status
  if (configSignal(labels) === undefined || task.desiredState !== 'running') return false
  if (state !== 'starting' && state !== 'running') return false
  const node = plan.get('nodes', task.nodeId)
  if (node?.description.executor.canReload !== true) return false
  return isSameTemplate(withoutSources(task.spec), withoutSources(template))
}

/** Gives the task the configs of its service; returns whether the plan has room for it. */
export function maybeReload(plan: Plan, service: Service, task: Task): boolean {
  const { specVersion, spec } = service
  const signal = configSignal(spec.Labels) ?? ''
  const { Configs = [] } = spec.TaskTemplate.ContainerSpec
  const ContainerSpec = { ...task.spec.ContainerSpec, Configs }
  return plan.maybePut('tasks', {
    ...task,
    spec: { ...task.spec, ContainerSpec },
    specVersion,
    reload: { specVersion, signal },
  })
}

/** Whether the task's node has yet to say what became of its new configs. */
export function isReloading({ reload, status }: Task): boolean {
  return reload !== undefined && status.reload?.specVersion !== reload.specVersion
}

/** Whether the container could not get its new configs and goes on with the former ones. */
export function hasFailedReload(task: Task): boolean {
  return task.reload !== undefined && !isReloading(task) && task.status.reload?.err !== undefined
}

/** The template with nothing of its configs but their targets, in the order of those. */
function withoutSources(template: TaskSpec): TaskSpec {
  const targets = (template.ContainerSpec.Configs ?? []).map(({ ConfigName: name, File }) => {
    return { ConfigID: '', ConfigName: '', File: File ?? { Name: name } }
  })
  const Configs = targets.toSorted((one, other) => (one.File.Name < other.File.Name ? -1 : 1))
  return { ...template, ContainerSpec: { ...template.ContainerSpec, Configs } }
}
