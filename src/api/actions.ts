/**
 * Converts a client request into the actions of one transaction. Only API-specific logic lives
 * here: deriving IDs from the request ID, and validating names and image references. The rest is in
 * `control/commands/commands.ts`. Anything that may change in the meantime (names, versions) is
 * checked again when the transaction is applied.
 */
import { invalidArgument } from '../base/errors.ts'
import { identifierFrom } from '../base/identifiers.ts'
import { createService } from '../control/commands/commands.ts'
import { tryParseReference } from '../image/oci/reference.ts'
import { assertNameSettings } from '../store/specs/name-settings.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import type { Action } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import { IMAGE_ID } from './services/image-pin.ts'
import { NAME_RULES } from '../store/specs/object-names.ts'

/**
 * Returns the ID of the service that `requestId` creates, and the actions that create it. Retrying
 * a request yields the same service, because the retry is proposed under the same request ID and
 * gets the result of the first attempt.
 * @throws INVALID_ARGUMENT, ALREADY_EXISTS, UNIMPLEMENTED
 */
export function createServiceActions(
  store: StoreView,
  { spec, requestId }: { readonly spec: ServiceSpec; readonly requestId: string },
): { readonly id: string; readonly actions: readonly Action[] } {
  const id = identifierFrom('service', requestId)
  assertValidSpecStrings(spec)
  if (store.get('services', id) !== undefined) {
    return {
      id,
      actions: [{ type: 'create', table: 'services', object: { id, spec, specVersion: 0 } }],
    }
  }
  return { id, actions: createService(store, { id, spec }) }
}

/**
 * Validates the string fields of a spec. `before` is the spec that an update replaces.
 * @throws INVALID_ARGUMENT for an invalid name, image, hostname, extra host or DNS setting
 */
export function assertValidSpecStrings(spec: ServiceSpec, before?: ServiceSpec): void {
  const { pattern, lengthMax } = NAME_RULES.services
  if (spec.Name.length > lengthMax) {
    throw invalidArgument(`name must be ${lengthMax} characters or fewer`)
  }
  if (!pattern.test(spec.Name)) {
    throw invalidArgument('name must be valid as a DNS name component')
  }
  assertValidImage(spec.TaskTemplate.ContainerSpec.Image, before?.TaskTemplate.ContainerSpec.Image)
  assertNameSettings(spec.TaskTemplate.ContainerSpec, before?.TaskTemplate.ContainerSpec)
}

/** A malformed image that an older release accepted may stay, so the service can be scaled down. */
function assertValidImage(image: string, before: string | undefined): void {
  if (image === '') {
    throw invalidArgument('ContainerSpec: image reference must be provided')
  }
  if (image === before || IMAGE_ID.test(image) || tryParseReference(image) !== undefined) return
  throw invalidArgument(`ContainerSpec: ${JSON.stringify(image)} is not a valid repository/tag`)
}
