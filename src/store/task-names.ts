/**
 * Skein numbers every slot from 1, but Docker numbers the slots of a replicated job from 0, and the
 * docker CLI waits for exactly those. Docker clients therefore get Docker's numbers. The store,
 * templates, container names and the skein CLI of every release use Skein's.
 */
import { preconditionError } from '../base/errors.ts'
import { nameList } from '../base/wording.ts'
import { CONTAINER_NAME_LABEL, type Labels } from './specs/spec.ts'
import type { Task } from './tables/tasks.ts'
import type { Service } from './tables/services.ts'
import type { StoreView } from './view.ts'
import { fittedName } from './specs/object-names.ts'

/** Returns the task with the slot number that Docker would have given it. */
export function withDockerSlot(task: Task): Task {
  return task.jobIteration === undefined || task.slot === 0
    ? task
    : { ...task, slot: task.slot - 1 }
}

/** Returns Docker's name for a task: `web.1.<id>`, or `web.<node id>.<id>` if it has no slot. */
export function taskName(task: Task): string {
  return `${slotName(task)}.${task.id}`
}

/** Returns the task's name without its ID. */
export function slotName(task: Task): string {
  return `${task.serviceName}.${task.slot > 0 ? task.slot : task.nodeId}`
}

/** Returns the names that users may give a slot. A global service's can end in a hostname. */
export function slotNames(store: StoreView, { serviceName, slot, nodeId }: Task): string[] {
  const keys = slot > 0 ? [slot] : [nodeId, store.get('nodes', nodeId)?.description.hostname]
  return keys.map((key) => `${serviceName}.${key}`)
}

/** Whether `name` is the task's name, with either Skein's or Docker's slot number. */
export function hasFullName(task: Task, name: string): boolean {
  return name === taskName(task) || name === taskName(withDockerSlot(task))
}

/** Returns the labels of a task's container. Those of a standalone one include its image's. */
export function taskLabels(task: Task, imageLabels: Labels = {}): Record<string, string> {
  if (task.serviceId === '') return { ...task.spec.ContainerSpec.Labels }
  return {
    ...imageLabels,
    ...task.spec.ContainerSpec.Labels,
    'com.docker.swarm.node.id': task.nodeId,
    'com.docker.swarm.service.id': task.serviceId,
    'com.docker.swarm.service.name': task.serviceName,
    'com.docker.swarm.task': '',
    'com.docker.swarm.task.id': task.id,
    'com.docker.swarm.task.name': taskName(task),
  }
}

/** Finds a service by its name, or by the name that this is a substitute for. */
export function servicesNamed(store: StoreView, name: string): readonly Service[] {
  const exact = store.find('services', 'name', name)
  return exact.length > 0 ? exact : store.find('services', 'name', fittedName('services', name))
}

/** Finds the service with this `container_name`. @throws FAILED_PRECONDITION if several have it */
export function serviceOfContainer(store: StoreView, name: string): Service | undefined {
  const found = store
    .list('services')
    .filter(({ spec }) => spec.Labels?.[CONTAINER_NAME_LABEL] === name)
  if (found.length <= 1) return found[0]
  const names = nameList(found.map(({ spec }) => spec.Name).toSorted())
  throw preconditionError(`several services have the container name ${name}: use one of ${names}`)
}
