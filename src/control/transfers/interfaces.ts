/** The volume loop's dependencies. `features/volume-copies/interfaces.ts` documents the copies. */
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { NodeChecks } from './node-checks.ts'
import type { Plan } from '../plan/plan.ts'
import type { Route } from '../volumes/copy-records.ts'
import type { ClockAndLog } from '../../base/components.ts'

export interface TransferRequest extends Route {
  readonly existing: 'refuse' | 'keep'
  readonly containers: 'pause' | 'stopped'
  readonly markSource: boolean
}

export interface TransferResult {
  readonly ageMs: number
  readonly sentBytes: number
  readonly keptAs: readonly string[]
}

export interface VolumeTransfers {
  readonly checks: NodeChecks
  copy(request: TransferRequest, options: { readonly signal: AbortSignal }): Promise<TransferResult>
  inspect(
    nodeId: string,
    volumes: readonly string[],
    options: { readonly signal: AbortSignal; readonly sourceNodeIds?: readonly string[] },
  ): Promise<readonly ('copy' | 'other' | 'missing')[]>
}

export interface TransferComponents extends ClockAndLog {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly transfers: VolumeTransfers
  /** Returns a plan on the leader's indexes, or undefined while its planner is not running. */
  readonly emptyPlan: () => Plan | undefined
}
