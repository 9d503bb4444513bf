/** The progress of a service's rebalancing, which the leader keeps in the service's record. */
import { fields, identifier, listOf, maybe, natural, text } from '../transactions/shape.ts'

/** The replacement of a replica's task by a task on another node. */
export interface RebalanceEntry {
  readonly slot: number
  readonly fromNodeId: string
  readonly toNodeId: string
  readonly oldTaskId: string
  readonly newTaskId: string
  /** `returning` means that the new task failed and the replica is going back to its old node. */
  readonly state: 'moving' | 'moved' | 'returning' | 'failed'
}

/** The current or most recent run. */
export interface RebalanceStatus {
  readonly state: 'running' | 'completed' | 'paused' | 'cancelled'
  readonly startedAt: string
  readonly completedAt?: string
  readonly message: string
  /** The replacements in progress and the most recent finished ones, oldest first. */
  readonly moves: readonly RebalanceEntry[]
  /** Number of moves that have succeeded, including those that `moves` no longer lists. */
  readonly moved: number
  readonly failed: number
  /** Nodes on which a moved replica failed. They get no more until a new request or a new spec. */
  readonly failedNodeIds: readonly string[]
}

/** The minimum shape of an optional {@link RebalanceStatus}. */
export const rebalanceStatus = maybe(
  fields({
    state: text,
    message: text,
    moves: listOf(fields({ slot: natural, oldTaskId: identifier, newTaskId: identifier })),
    moved: natural,
    failed: natural,
    failedNodeIds: listOf(identifier),
  }),
)
