/** Rejects the service settings that contradict `skein.partition=single`. */
import { SwarmError } from '../../base/errors.ts'
import { PARTITION_LABEL, partitionContract } from '../../store/specs/partition-contract.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceMode } from '../orchestrator/service-mode.ts'

/** @throws INVALID_ARGUMENT */
export function assertValidContract(spec: ServiceSpec): void {
  if (partitionContract(spec.Labels)?.mode !== 'single') return
  const conflict = modeConflict(spec) ?? orderConflict(spec)
  if (conflict === undefined) return
  const message = `service "${spec.Name}": label ${PARTITION_LABEL}=single ${conflict}`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

function modeConflict(spec: ServiceSpec): string | undefined {
  const mode = serviceMode(spec)
  if (mode === 'replicated') return undefined
  return (
    `cannot be used in ${mode} mode; use a replicated service, or ` +
    `${PARTITION_LABEL}=stop:DURATION to stop the tasks of a node that is cut off`
  )
}

function orderConflict({ UpdateConfig, RollbackConfig }: ServiceSpec): string | undefined {
  const orders = { update: UpdateConfig?.Order, rollback: RollbackConfig?.Order }
  const [kind] = Object.entries(orders).find(([, order]) => order === 'start-first') ?? []
  if (kind === undefined) return undefined
  return (
    `cannot be used with the ${kind} order start-first, which runs two copies at once; ` +
    `use --${kind}-order stop-first (${kind}_config.order in a stack file)`
  )
}
