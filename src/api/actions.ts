/**
 * Turns a client's request into the actions of one transaction. Only what is special to the API is
 * here (ids that derive from the request id, names and images as texts); the rest is in
 * `control/commands/commands.ts`. What may change in the meantime (names, versions) is checked
 * again when the transaction is applied.
 */
import { SwarmError } from '../base/errors.ts'
import { identifierFrom } from '../base/identifiers.ts'
import { createService } from '../control/commands/commands.ts'
import { assertNameSettings } from '../store/specs/name-settings.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import type { Action } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'

/** Docker's rule for service names: a DNS name component. */
const SERVICE_NAME = /^[a-zA-Z0-9](?:[\w-]*[A-Za-z0-9])?$/

/** Longest service name: a DNS label. */
const SERVICE_NAME_MAX = 63

/**
 * The service that `requestId` creates. The same request again means the same service: it is
 * proposed again under its request id and has its first result.
 * @throws INVALID_ARGUMENT, ALREADY_EXISTS, UNIMPLEMENTED
 */
export function createServiceActions(
  store: StoreView,
  { spec, requestId }: { readonly spec: ServiceSpec; readonly requestId: string },
): { readonly id: string; readonly actions: readonly Action[] } {
  const id = identifierFrom('service', requestId)
  assertSpecTexts(spec)
  if (store.get('services', id) !== undefined) {
    return {
      id,
      actions: [{ type: 'create', table: 'services', object: { id, spec, specVersion: 0 } }],
    }
  }
  return { id, actions: createService(store, { id, spec }) }
}

/**
 * `before` is the spec that an update replaces.
 * @throws INVALID_ARGUMENT for a bad name, image, hostname, extra host or DNS setting
 */
export function assertSpecTexts(spec: ServiceSpec, before?: ServiceSpec): void {
  if (spec.Name.length > SERVICE_NAME_MAX) {
    throw new SwarmError('INVALID_ARGUMENT', `name must be ${SERVICE_NAME_MAX} characters or fewer`)
  }
  if (!SERVICE_NAME.test(spec.Name)) {
    throw new SwarmError('INVALID_ARGUMENT', 'name must be valid as a DNS name component')
  }
  if (spec.TaskTemplate.ContainerSpec.Image === '') {
    throw new SwarmError('INVALID_ARGUMENT', 'ContainerSpec: image reference must be provided')
  }
  assertNameSettings(spec.TaskTemplate.ContainerSpec, before?.TaskTemplate.ContainerSpec)
}
