/** The API's description of a service's rebalance. */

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
  readonly RequestedAt?: string
  readonly State: 'requested' | 'running' | 'completed' | 'paused' | 'cancelled'
  readonly Message: string
  readonly Moved: number
  readonly Failed: number
  readonly Moves: readonly MoveJson[]
}
