/** `GET /skein/services/{id}/last-update`, a Skein extension: what a rollback would undo. */
import { rollbackSpec } from '../../control/state/autoscaled-count.ts'
import { requireManager, type ManagerComponents } from '../access/manager.ts'
import { serviceSpecChanges, type FieldChange } from '../dry-run/spec-changes.ts'
import { json } from '../../http/reply.ts'
import { parameter } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { findService } from '../lookup.ts'

export interface LastUpdateJson {
  /** Empty if the service has never been changed. Values that may be secret are hidden. */
  readonly Changes: readonly FieldChange[]
}

export function lastUpdateRoutes(components: ManagerComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/services/{id}/last-update', 'read', (request) => {
      const { store } = requireManager(components)
      const { spec, previousSpec = spec } = findService(store, parameter(request, 'id'))
      // This leaves out the replica count if the autoscaler sets it.
      const before = rollbackSpec(store, { current: spec, previous: previousSpec })
      return json({ Changes: serviceSpecChanges(before, spec) })
    }),
  ]
}
