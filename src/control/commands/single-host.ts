/** Validates a service's fixed addresses, and its use of another service's network stack. */
import { features } from '../../store/features.ts'
import { ADDRESS_OPTIONS, NETWORK_OWNER_LABEL } from '../../store/specs/single-host.ts'
import { attachmentsOf } from '../../store/specs/single-host.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { neverOverlaps } from '../allocator/endpoints.ts'
import { NEEDS_UPGRADE, serviceError } from '../model/messages.ts'

/** @throws INVALID_ARGUMENT */
export function assertValidSingleHost(store: StoreView, spec: ServiceSpec): void {
  const attachments = attachmentsOf(spec)
  const owner = spec.TaskTemplate.RunOptions?.networkOwner
  if (owner !== undefined && (attachments[0]?.Target !== 'none' || owner === spec.Name)) {
    const advice = 'name another service, and use the network "none"'
    throw serviceError(spec, `${NETWORK_OWNER_LABEL} replaces a service's networks; ${advice}`)
  }
  const isFixed = attachments.some(({ DriverOpts = {} }) =>
    Object.values(ADDRESS_OPTIONS).some((option) => option in DriverOpts),
  )
  if (!isFixed) return
  if (!features(store).singleHost)
    throw serviceError(spec, `a fixed address requires ${NEEDS_UPGRADE}`)
  if (neverOverlaps(spec)) return
  const advice = 'use one replica and the update order stop-first, or remove the address'
  throw serviceError(spec, `only one task at a time can have a fixed address; ${advice}`)
}
