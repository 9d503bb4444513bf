/** Judges what a deployment that has not succeeded has left behind. */
import { serviceState } from '../../control/state/service-state.ts'
import { isSuccess, type Deployment } from '../../store/tables/deployments.ts'
import type { StoreView } from '../../store/view.ts'
import { hasStarted, lastStarted, servicesOf } from './history.ts'

/** Describes the state in which the next deployment finds a stack. */
export function baseOf(store: StoreView, stack: string): NonNullable<Deployment['base']> {
  if (servicesOf(store, stack).length === 0) return 'empty'
  const last = lastStarted(store, stack)
  return last === undefined || isSuccess(last.state) || isResolved(store, last)
    ? 'working'
    : 'broken'
}

/**
 * Whether nothing is left of the failure: another tool has since updated the services that were
 * left out, and those that failed have come to work, as when a missing node has returned.
 */
export function isResolved(store: StoreView, deployment: Deployment): boolean {
  const { stack, progress, meta } = deployment
  const { Remaining: names, ServiceIDs: ids, Result: result } = progress
  const updated = servicesOf(store, stack).filter(({ specVersion }) => specVersion > meta.version)
  if (!hasStarted(deployment)) return updated.length > 0
  if (ids === undefined)
    return names.length > 0 && names.every((name) => updated.some(({ spec }) => spec.Name === name))
  const culprits = result?.Culprits.map(({ ServiceID }) => ServiceID) ?? []
  if (result?.Kind === 'failed' && culprits.length === 0) return updated.length > 0
  return (result?.Kind === 'interrupted' ? ids : culprits).every((id) => {
    const service = store.get('services', id)
    if (service === undefined) return true
    const { phase, failure } = serviceState(store, service)
    // An automatic rollback also updates a service.
    if (failure === undefined && service.specVersion > meta.version) return true
    return failure === undefined && (phase === 'converged' || phase === 'scheduled')
  })
}
