/** The routes that request and cancel a rebalance. */
import { wallTimeText } from '../../base/clock.ts'
import { cancelRebalance, requestRebalance } from '../../control/commands/rebalance-commands.ts'
import { requiredFormat } from '../../store/features.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { requireManager, requireWriter } from '../access/manager.ts'
import { serviceAdmission } from '../admission/gates.ts'
import { empty, type EmptyReply } from '../../http/reply.ts'
import { parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { findService } from '../lookup.ts'
import type { ApiComponents } from '../components.ts'

export function rebalanceRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('POST /skein/services/{id}/rebalance', 'change', async (request) => {
      const { spec } = findService(requireManager(components).store, parameter(request, 'id'))
      // The nodes that the tasks would move to check them as new ones.
      await (await serviceAdmission(components, request))?.admitStored(spec)
      const at = wallTimeText(components.clock.wallMs())
      return await changeService(components, request, (service) => requestRebalance(service, at))
    }),
    skeinRoute('DELETE /skein/services/{id}/rebalance', 'change', (request) =>
      changeService(components, request, cancelRebalance),
    ),
  ]
}

async function changeService(
  components: ApiComponents,
  request: ApiRequest,
  command: (service: Service) => readonly Action[],
): Promise<EmptyReply> {
  const minimumFormat = requiredFormat('rebalancing')
  const { store, change } = requireWriter(components, request, { minimumFormat })
  await change(() => command(findService(store, parameter(request, 'id'))))
  return empty(204)
}
