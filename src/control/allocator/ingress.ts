/**
 * The ingress: the network that published ports belong to. A swarm is founded with one that has no
 * range of its own; users may remove it and make another, with their range and MTU. Without one
 * nothing is published but on the nodes of the replicas themselves (`mode=host`).
 * Source: swarmkit `manager/allocator/networkallocator` and `controlapi/network.go`, in their
 * behaviour.
 */
import { SwarmError } from '../../base/errors.ts'
import { features, requiredRelease } from '../../store/features.ts'
import type { NetworkSpec, ServiceSpec } from '../../store/specs/spec.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { driverOf, networksOf } from './networks.ts'

/** Docker's name of the network that a swarm is founded with. */
export const INGRESS_NETWORK = 'ingress'

/** Why a service waits that publishes a port in the ingress. */
export const NO_INGRESS_TEXT =
  'there is no ingress network for its published ports: create one with "network create --driver ' +
  'overlay --ingress NAME", or publish them with mode=host'

/** The ingress that a user made. */
export function ownIngress(store: Pick<StoreView, 'list'>): Network | undefined {
  return networksOf(store).find(({ spec }) => spec.Ingress === true)
}

/** Whether the ingress is the one that the swarm was founded with. */
export function hasFirstIngress(store: Pick<StoreView, 'list'>): boolean {
  return store.list('cluster').some(({ hasLostIngress }) => hasLostIngress !== true)
}

/** Whether the spec publishes anything in the ingress. */
export function needsIngress({ EndpointSpec: endpoint }: ServiceSpec): boolean {
  return (endpoint?.Ports ?? []).some((port) => (port.PublishMode ?? 'ingress') === 'ingress')
}

/** Refuses a second one, and what is no overlay. @throws ALREADY_EXISTS, INVALID_ARGUMENT */
export function assertIngress(store: StoreView, spec: NetworkSpec): void {
  if (spec.Ingress !== true) return
  const known = hasFirstIngress(store) ? store.cluster()?.id : ownIngress(store)?.id
  if (known !== undefined) {
    throw new SwarmError('ALREADY_EXISTS', `ingress network (${known}) is already present`)
  }
  if (driverOf({ spec }) === 'overlay' && spec.Attachable !== true && spec.Internal !== true) return
  const message = `network ${spec.Name}: an ingress must be an overlay, not attachable or internal`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

/** Refuses to take away what published ports need. @throws FAILED_PRECONDITION */
export function assertIngressIdle(store: StoreView): void {
  const user = store.list('services').find(({ spec }) => needsIngress(spec))
  if (user === undefined) return
  const message = `ingress network cannot be removed because service ${user.id} depends on it`
  throw new SwarmError('FAILED_PRECONDITION', message)
}

/** Takes away the ingress that the swarm was founded with. @throws FAILED_PRECONDITION */
export function removeFirstIngress(store: StoreView): Action[] {
  const cluster = store.cluster()
  if (cluster === undefined) return []
  assertIngressIdle(store)
  if (!features(store).removableIngress) {
    const release = `Skein ${requiredRelease('removableIngress')}`
    const message = `the ingress network stays until all nodes run ${release}`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  const { meta, ...draft } = cluster
  const object = { ...draft, hasLostIngress: true }
  return [{ type: 'update', table: 'cluster', object, version: meta.version }]
}
