/**
 * The ingress network carries traffic for published ports. A new swarm has a default ingress
 * network, which has no address range of its own. Users can remove it and create another with their
 * own range and MTU. Without an ingress network, ports can only be published on the replicas' nodes
 * (`mode=host`). The behaviour follows SwarmKit's `manager/allocator/networkallocator` and
 * `controlapi/network.go`.
 */
import { SwarmError, preconditionError } from '../../base/errors.ts'
import { features, requiredRelease } from '../../store/features.ts'
import type { NetworkSpec, ServiceSpec } from '../../store/specs/spec.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { updateAction } from '../model/entry-size.ts'
import { networkError } from '../model/messages.ts'
import { driverOf, activeNetworks } from './networks.ts'

/** Docker's name for the default ingress network. */
export const INGRESS_NETWORK = 'ingress'

/** The reason shown for a service that publishes ingress ports when there is no ingress network. */
export const NO_INGRESS_TEXT =
  'there is no ingress network for its published ports: create one with "network create --driver ' +
  'overlay --ingress NAME", or publish them with mode=host'

/** Returns the user-created ingress network, if any. */
export function customIngress(store: Pick<StoreView, 'list'>): Network | undefined {
  return activeNetworks(store).find(({ spec }) => spec.Ingress === true)
}

/** Whether the swarm still has its default ingress network. */
export function hasDefaultIngress(store: Pick<StoreView, 'list'>): boolean {
  return store.list('cluster').some(({ hasLostIngress }) => hasLostIngress !== true)
}

/** Whether the spec publishes any port in ingress mode. */
export function needsIngress({ EndpointSpec: endpoint }: ServiceSpec): boolean {
  return (endpoint?.Ports ?? []).some((port) => (port.PublishMode ?? 'ingress') === 'ingress')
}

/**
 * Rejects a second ingress network, or one that is not a plain overlay.
 * @throws ALREADY_EXISTS, INVALID_ARGUMENT
 */
export function assertValidIngress(store: StoreView, spec: NetworkSpec): void {
  if (spec.Ingress !== true) return
  const existingId = hasDefaultIngress(store) ? store.cluster()?.id : customIngress(store)?.id
  if (existingId !== undefined) {
    throw new SwarmError('ALREADY_EXISTS', `ingress network (${existingId}) is already present`)
  }
  if (driverOf({ spec }) === 'overlay' && spec.Attachable !== true && spec.Internal !== true) return
  throw networkError(spec, 'an ingress network must be an overlay, not attachable or internal')
}

/**
 * Checks that no service publishes ports on the ingress network.
 * @throws FAILED_PRECONDITION
 */
export function assertIngressUnused(store: StoreView): void {
  const dependent = store.list('services').find(({ spec }) => needsIngress(spec))
  if (dependent === undefined) return
  const message = `ingress network cannot be removed because service ${dependent.id} depends on it`
  throw preconditionError(message)
}

/**
 * Returns the actions that remove the default ingress network.
 * @throws FAILED_PRECONDITION
 */
export function removeDefaultIngress(store: StoreView): Action[] {
  const cluster = store.cluster()
  if (cluster === undefined) return []
  assertIngressUnused(store)
  if (!features(store).removableIngress) {
    const release = `Skein ${requiredRelease('removableIngress')}`
    throw preconditionError(`the ingress network cannot be removed until all nodes run ${release}`)
  }
  return [updateAction('cluster', { ...cluster, hasLostIngress: true })]
}
