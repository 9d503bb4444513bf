/** Foresees, from the replica alone, whether the policy would make a node refuse a task. */
import { isDeepStrictEqual } from 'node:util'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { serviceWorkload, type Violation } from '../workload.ts'
import { admissionRules } from './admitted-file.ts'
import { isRefused, refusal } from './outcome.ts'
import { serviceViolations } from './service-violations.ts'

/**
 * Returns the text of the refusal, if there would be one. `store` must decrypt specs, and `others`
 * are violations that the caller has found by other means.
 */
export function foreseenRefusal(
  store: StoreView,
  { serviceId, nodeId }: { readonly serviceId: string; readonly nodeId: string },
  others: readonly Violation[] = [],
): string | undefined {
  const [rules, service] = [admissionRules(store), store.get('services', serviceId)]
  if (rules === undefined || service === undefined) return undefined
  if (hasRunOn(store, service, nodeId)) return undefined
  const violations = [...serviceViolations(store, rules, service), ...others]
  if (!isRefused(violations)) return undefined
  return refusal(serviceWorkload(service.spec), violations).message
}

/** A node keeps accepting a template that it has run, whatever the policy says later. */
function hasRunOn(store: StoreView, { id, spec }: Service, nodeId: string): boolean {
  return store.find('tasks', 'serviceId', id).some((task) => {
    const hasRun = task.nodeId === nodeId && task.status.container !== undefined
    return hasRun && isDeepStrictEqual(task.spec.ContainerSpec, spec.TaskTemplate.ContainerSpec)
  })
}
