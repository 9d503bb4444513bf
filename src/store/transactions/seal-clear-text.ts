/** Implements the `seal` action; see `SealAction` in `transaction.ts`. */
import { isDeepStrictEqual } from 'node:util'
import { FORMERLY_CLEAR_PARTS, type SealedPart, type Plaintext } from '../specs/sealed-parts.ts'
import type { Staging } from './staging.ts'
import type { TaskSpec } from '../specs/spec.ts'
import type { Service } from '../tables/services.ts'
import type { Task } from '../tables/tasks.ts'
import type { SealAction } from './transaction.ts'

/** The clear-text value of a sensitive part of a spec, and its ciphertext. */
interface SealedValue {
  readonly plain: Plaintext
  readonly box: string
}

/**
 * Replaces a clear-text part of a service's specs and of its tasks with the action's ciphertexts.
 * @throws NOT_FOUND, OUT_OF_SEQUENCE
 */
export function sealClearText(staging: Staging, action: SealAction): void {
  const part = FORMERLY_CLEAR_PARTS.find(({ sealed }) => sealed === action.part)
  if (part === undefined) return
  const service = staging.expect('services', action.service, action.version)
  const tasks = staging.stored('tasks', 'serviceId', service.id)
  const sealedValues = action.boxes.flatMap(({ place: location, box }): SealedValue[] => {
    const container = templateAt(location, service, tasks)?.ContainerSpec
    const plain = container && part.read(container)
    return plain ? [{ plain, box }] : []
  })
  const { spec, previousSpec } = service
  const sealed = <S extends { readonly TaskTemplate: TaskSpec }>(item: S): S => {
    return { ...item, TaskTemplate: sealTemplate(part, item.TaskTemplate, sealedValues) }
  }
  const previous = previousSpec === undefined ? {} : { previousSpec: sealed(previousSpec) }
  staging.rewrite('services', { ...service, spec: sealed(spec), ...previous })
  for (const task of tasks) {
    const key = action.taskKeys[task.id]
    const template = sealTemplate(part, task.spec, sealedValues)
    if (template === task.spec && key === undefined) continue
    const keyField = key === undefined ? {} : { [part.taskKey]: key }
    staging.rewrite('tasks', { ...task, spec: template, ...keyField })
  }
}

function templateAt(
  location: string,
  service: Service,
  tasks: readonly Task[],
): TaskSpec | undefined {
  if (location === 'spec') return service.spec.TaskTemplate
  if (location === 'previousSpec') return service.previousSpec?.TaskTemplate
  return tasks.find((task) => task.id === location)?.spec
}

/**
 * Replaces the template's clear-text `part` with its ciphertext. Returns the template unchanged if
 * `sealedValues` has no ciphertext for that value.
 */
function sealTemplate(
  part: SealedPart,
  template: TaskSpec,
  sealedValues: readonly SealedValue[],
): TaskSpec {
  const plain = part.read(template.ContainerSpec)
  const found = sealedValues.find((item) => isDeepStrictEqual(item.plain, plain))
  if (found === undefined) return template
  const ContainerSpec = { ...part.without(template.ContainerSpec), [part.sealed]: found.box }
  return { ...template, ContainerSpec }
}
