/**
 * Updates configs without replacing tasks. If a service's label enables this and only the sources
 * of its configs change, the running containers receive the new contents
 * (`store/specs/service-labels.ts`).
 *
 * The leader writes the new config references into the task. The node then delivers the configs to
 * the container, sends the signal and reports `TaskStatus.reload`. Until that report, the task
 * counts as updating.
 */
import { configSignal } from '../../store/specs/service-labels.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { runtimeFor } from '../../store/tables/node-runtimes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan/plan.ts'
import { hasSameEndpoint } from './outdated-tasks.ts'
import { hasSameContract } from '../model/task-contract.ts'
import { isSameTemplate } from '../model/task-template.ts'

/**
 * Whether the task differs from its service only in config sources, and its container can reload
 * them.
 */
export function canReload(plan: Plan, service: Service, task: Task): boolean {
  const { Labels: labels, TaskTemplate: template } = service.spec
  const { state } = task.status
  if (configSignal(labels) === undefined || task.desiredState !== 'running') return false
  if (state !== 'starting' && state !== 'running') return false
  const node = plan.get('nodes', task.nodeId)
  if (node === undefined || runtimeFor(task.spec, node.description)?.canReload !== true)
    return false
  if (!hasSameContract(task, service.spec) || !hasSameEndpoint(task, service)) return false
  return isSameTemplate(withoutSources(task.spec), withoutSources(template))
}

/** Returns the task with the service's config references. */
export function reloaded({ specVersion, spec }: Service, task: Task): Task {
  const signal = configSignal(spec.Labels) ?? ''
  const { Configs = [] } = spec.TaskTemplate.ContainerSpec
  const ContainerSpec = { ...task.spec.ContainerSpec, Configs }
  const reload = { specVersion, signal }
  return { ...task, spec: { ...task.spec, ContainerSpec }, specVersion, reload }
}

/** Whether the task's node has yet to report the result of a reload. */
export function isReloading({ reload, status }: Task): boolean {
  return reload !== undefined && status.reload?.specVersion !== reload.specVersion
}

/** Whether a reload failed, leaving the container with its previous configs. */
export function hasFailedReload(task: Task): boolean {
  return task.reload !== undefined && !isReloading(task) && task.status.reload?.err !== undefined
}

/** Returns the template with its configs reduced to their targets, sorted by name. */
function withoutSources(template: TaskSpec): TaskSpec {
  const targets = (template.ContainerSpec.Configs ?? []).map(({ ConfigName: name, File }) => {
    return { ConfigID: '', ConfigName: '', File: File ?? { Name: name } }
  })
  const Configs = targets.toSorted((a, b) => (a.File.Name < b.File.Name ? -1 : 1))
  return { ...template, ContainerSpec: { ...template.ContainerSpec, Configs } }
}
