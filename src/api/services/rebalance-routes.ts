/** The routes that request and cancel a rebalance, and the JSON form of its progress. */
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

export interface MoveJson {
  readonly Slot: number
  readonly FromNodeID: string
  readonly ToNodeID: string
  /** The task on the new node. */
  readonly TaskID: string
  readonly State: 'moving' | 'moved' | 'returning' | 'failed'
}

export interface RebalanceJson {
  /** Present until the requested rebalance has ended. */
  readonly RequestedAt?: string | undefined
  readonly State: 'requested' | 'running' | 'completed' | 'paused' | 'cancelled'
  readonly Message: string
  readonly Moved: number
  readonly Failed: number
  readonly Moves: readonly MoveJson[]
  readonly StartedAt?: string | undefined
  readonly CompletedAt?: string | undefined
}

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

/** Formats the service's pending request and its latest run. Undefined if it has neither. */
export function rebalanceJson(service: Service): RebalanceJson | undefined {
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
