/** Derives the partition contract of a service's tasks from the service's spec. */
import { features } from '../../store/features.ts'
import type { FormatSource } from '../../store/format.ts'
import { partitionContract } from '../../store/specs/partition-contract.ts'
import type { PartitionContract, TaskContract } from '../../store/specs/partition-contract.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'

/** Returns the contract that the service's tasks should have, or undefined for `keep`. */
export function serviceContract(
  store: FormatSource,
  spec: ServiceSpec,
): PartitionContract | undefined {
  const contract = partitionContract(spec.Labels)
  return contract !== undefined && features(store).partitionContracts ? contract : undefined
}

/** Returns the contract of a task that the leader creates. */
export function newTaskContract(
  store: FormatSource,
  spec: ServiceSpec,
  taskId: string,
): TaskContract | undefined {
  const contract = serviceContract(store, spec)
  return contract && { ...contract, leaseId: taskId }
}
