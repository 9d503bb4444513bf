/** Identifies what a policy rule is applied to, and describes how it breaks a rule. */
import { STACK_LABEL, type ServiceSpec } from '../store/specs/spec.ts'
import type { RuleMode, Selector } from '../store/tables/policy.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'

export type Workload =
  | { readonly kind: 'service'; readonly name: string; readonly stack: string | undefined }
  | { readonly kind: 'container' | 'build'; readonly name: string }

export interface Violation {
  /** The rule's key in the policy file, such as `host-network`, or a network rule's name. */
  readonly rule: string
  readonly mode: RuleMode
  /** The field that breaks the rule, such as `TaskTemplate.ContainerSpec.Mounts[0].Source`. */
  readonly field: string
  /** What is wrong with the field, and what to do about it. It never includes a secret. */
  readonly reason: string
  /** Set if the check lacked something that may become available, such as another node. */
  readonly isInconclusive?: true
}

export function serviceWorkload({ Name, Labels }: Pick<ServiceSpec, 'Name' | 'Labels'>): Workload {
  return { kind: 'service', name: Name, stack: Labels?.[STACK_LABEL] }
}

/** A task that outlives its service is identified by its own copy of the name and labels. */
export function taskWorkload(store: Pick<StoreView, 'get'>, task: Task): Workload {
  const { Labels = {} } = task.spec.ContainerSpec
  const service = store.get('services', task.serviceId)
  return serviceWorkload(service?.spec ?? { Name: task.serviceName, Labels })
}

export function isSelected(selector: Selector | undefined, workload: Workload): boolean {
  if (selector === undefined) return false
  if (workload.kind !== 'service') return selector.containers === true
  const { stacks = [], services = [] } = selector
  const { name, stack } = workload
  return services.includes(name) || (stack !== undefined && stacks.includes(stack))
}
