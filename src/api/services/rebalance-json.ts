/** The JSON form of a rebalance's progress. */
import type { Service } from '../../store/tables/services.ts'

export interface RebalanceEntryJson {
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
  readonly Moves: readonly RebalanceEntryJson[]
  readonly StartedAt?: string | undefined
  readonly CompletedAt?: string | undefined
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
    Moves: (status?.moves ?? []).map((entry) => ({
      Slot: entry.slot,
      FromNodeID: entry.fromNodeId,
      ToNodeID: entry.toNodeId,
      TaskID: entry.newTaskId,
      State: entry.state,
    })),
  }
}
