/** The volume loop's dependencies. `features/volume-copies/interfaces.ts` documents the copies. */
import type { ClockAndLog } from '../../base/components.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { Plan } from '../plan/plan.ts'
import type { Route } from '../volumes/copy-records.ts'

export interface TransferRequest extends Route {
  readonly existing: 'refuse' | 'keep'
  readonly containers: 'pause' | 'stopped'
  readonly markSource: boolean
}

export interface TransferResult {
  readonly ageMs: number
  readonly sentBytes: number
  readonly pausedMs: number
  readonly keptAs: readonly string[]
}

/** The task that a slot would get on a node, with its service's current spec. */
export interface TaskQuery {
  readonly nodeId: string
  readonly serviceId: string
  readonly slot: number
}

export interface VolumeUse {
  /** The containers that have any of the volumes mounted. A task's container has the task's ID. */
  readonly containers: readonly { readonly id: string; readonly name: string }[]
  /** The space for volumes, without the disk's reserve. */
  readonly freeBytes: number
}

interface Options {
  readonly signal: AbortSignal
}

/** The checks that a manager can request from any node before a step that cannot be undone. */
export interface NodeChecks {
  /**
   * Has the node fetch and unpack the task's image, which may take any length of time. Returns the
   * reason why the node would reject the task, or undefined if none is known.
   * @throws UNAVAILABLE, TIMED_OUT or ABORTED if the node gave no verdict
   */
  rejection(query: TaskQuery, options: Options): Promise<string | undefined>
  /** Returns undefined if the node's release cannot answer. @throws UNAVAILABLE, TIMED_OUT */
  volumeUse(
    nodeId: string,
    volumes: readonly string[],
    options: Options,
  ): Promise<VolumeUse | undefined>
}

export interface VolumeTransfers {
  readonly checks: NodeChecks
  copy(request: TransferRequest, options: Options): Promise<TransferResult>
  inspect(
    nodeId: string,
    volumes: readonly string[],
    options: Options & { readonly sourceNodeIds?: readonly string[] },
  ): Promise<readonly ('copy' | 'other' | 'missing')[]>
}

export interface TransferComponents extends ClockAndLog {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly transfers: VolumeTransfers
  /** Returns a plan on the leader's indexes, or undefined while its planner is not running. */
  readonly emptyPlan: () => Plan | undefined
}
