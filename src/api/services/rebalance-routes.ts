/** The routes that request and cancel a rebalance, and the JSON form of its progress. */
import { wallTimeText } from '../../base/clock.ts'
import { cancelRebalance, requestRebalance } from '../../control/commands/rebalance-commands.ts'
import { requiredFormat } from '../../store/features.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { requireManager, requireWriter } from '../access/manager.ts'
import { serviceAdmission } from '../admission/gates.ts'
import { empty, type Reply } from '../../http/reply.ts'
import { parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { findService } from '../lookup.ts'
import type { ApiComponents } from '../ports.ts'

export function rebalanceRoutes(components: ApiComponents): readonly Route[] {
  const path = '/skein/services/{id}/rebalance'
  return [
    route('POST', path, 'change', async (request) => {
      const { spec } = findService(requireManager(components).store, parameter(request, 'id'))
      // The nodes that the tasks would move to check them as new ones.
      await (await serviceAdmission(components, request))?.admitStored(spec)
      const at = wallTimeText(components.clock.wallMs())
      return await changeService(components, request, (service) => requestRebalance(service, at))
    }),
    route('DELETE', path, 'change', (request) =>
      changeService(components, request, cancelRebalance),
    ),
  ]
}

async function changeService(
  components: ApiComponents,
  request: ApiRequest,
  command: (service: Service) => readonly Action[],
): Promise<Reply> {
  const minimumFormat = requiredFormat('rebalancing')
  const { store, change } = requireWriter(components, request, { minimumFormat })
  await change(() => command(findService(store, parameter(request, 'id'))))
  return empty(204)
}

/** Formats the service's pending request and its latest run. Undefined if it has neither. */
export function rebalanceJson(service: Service): object | undefined {
  const { rebalanceRequest: RequestedAt, rebalanceStatus: status } = service
  if (RequestedAt === undefined && status === undefined) return undefined
  return {
    RequestedAt,
    State: status?.state ?? 'requested',
    StartedAt: status?.startedAt,
    CompletedAt: status?.completedAt,
    Message: status?.message ?? 'waiting for the leader',
    Moved: status?.moved ?? 0,
    Failed: status?.failed ?? 0,
    Moves: (status?.moves ?? []).map((move) => ({
      Slot: move.slot,
      FromNodeID: move.fromNodeId,
      ToNodeID: move.toNodeId,
      TaskID: move.newTaskId,
      State: move.state,
    })),
  }
}
