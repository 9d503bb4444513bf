/** Derives the partition contract of a service's tasks from the service's spec. */
import { features } from '../../store/features.ts'
import type { FormatSource } from '../../store/format.ts'
import { PARTITION_LABEL, partitionContract } from '../../store/specs/partition-contract.ts'
import type { TaskContract } from '../../store/specs/partition-contract.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { serviceMode } from './service-mode.ts'

/**
 * Returns the contract of a task that the leader creates, or undefined for `keep`. Older releases
 * stored the label without checking it, so it is ignored if the rest of the spec contradicts it.
 */
export function newTaskContract(
  store: FormatSource,
  spec: ServiceSpec,
  taskId: string,
): TaskContract | undefined {
  const contract = partitionContract(spec.Labels)
  if (contract === undefined || !features(store).partitionContracts) return undefined
  return contractProblem(spec) === undefined ? { ...contract, leaseId: taskId } : undefined
}

/** Whether the task has the contract that the spec's label asks for. */
export function hasSameContract({ partition }: Task, spec: ServiceSpec): boolean {
  const contract = partitionContract(spec.Labels)
  return contract?.mode === partition?.mode && contract?.durationMs === partition?.durationMs
}

/** Returns why the spec cannot have the contract that its label asks for, if it cannot. */
export function contractProblem(spec: ServiceSpec): string | undefined {
  if (partitionContract(spec.Labels)?.mode !== 'single') return undefined
  const subject = `label ${PARTITION_LABEL}=single cannot be used`
  const mode = serviceMode(spec)
  if (mode !== 'replicated') {
    const other = `${PARTITION_LABEL}=stop:DURATION to stop the tasks of a node that is cut off`
    return `${subject} in ${mode} mode; use a replicated service, or ${other}`
  }
  const orders = { update: spec.UpdateConfig?.Order, rollback: spec.RollbackConfig?.Order }
  const [kind] = Object.entries(orders).find(([, order]) => order === 'start-first') ?? []
  if (kind === undefined) return undefined
  const advice = `use --${kind}-order stop-first (${kind}_config.order in a stack file)`
  return `${subject} with the ${kind} order start-first, which runs two copies together; ${advice}`
}
