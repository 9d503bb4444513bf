/** The user's requests to rebalance a service once. They leave the service's spec untouched. */
import { preconditionError } from '../../base/errors.ts'
import { REBALANCE_LABEL, rebalancesAutomatically } from '../../store/specs/service-labels.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { updateAction } from '../model/entry-size.ts'
import { ineligibleReason } from '../services/rebalance-eligibility.ts'
import { holdAdvice, holdReason } from '../volumes/restored-volumes.ts'

/**
 * Requests a rebalance. A run in progress continues on behalf of the request, and the result of an
 * earlier run is cleared. `at` is the wall-clock time in RFC 3339 format, for display only.
 * @throws FAILED_PRECONDITION
 */
export function requestRebalance(service: Service, at: string): Action[] {
  const reason = ineligibleReason(service.spec) ?? waitingReason(service)
  if (reason !== undefined) {
    throw preconditionError(`service "${service.spec.Name}" cannot be rebalanced: ${reason}`)
  }
  const { rebalanceStatus, ...rest } = service
  const kept = rebalanceStatus?.state === 'running' ? { rebalanceStatus } : {}
  return [updateAction('services', { ...rest, ...kept, rebalanceRequest: at })]
}

/** Returns why a request would wait until the user steps in. */
function waitingReason(service: Service): string | undefined {
  const { Name: name } = service.spec
  const hold = holdReason(service)
  if (hold !== undefined) return `${hold}; ${holdAdvice(name)}`
  const state = service.updateStatus?.state
  if (state === 'rollback_paused') return 'its rollback is paused; update it again'
  if (state !== 'paused') return undefined
  return `its update is paused; update it again, or run 'skein service rollback ${name}'`
}

/**
 * Withdraws the request. The leader drops the replacements whose old tasks are still running.
 * @throws FAILED_PRECONDITION
 */
export function cancelRebalance(service: Service): Action[] {
  const { rebalanceRequest, ...rest } = service
  if (rebalanceRequest !== undefined) return [updateAction('services', rest)]
  const { Name: name, Labels } = service.spec
  const advice = rebalancesAutomatically(Labels)
    ? `; to stop automatic rebalancing, remove the label ${REBALANCE_LABEL}`
    : ''
  throw preconditionError(`service "${name}" has no rebalance request to cancel${advice}`)
}
