import type { Action } from '../../store/transactions/transaction.ts'

/** A transaction that `resealing.ts` should propose next. */
export interface ResealingStep {
  readonly name: string
  /** The service whose environments it seals, if any. */
  readonly service?: string
  /** Builds the actions only when they are proposed, because that is expensive. */
  readonly actions: () => readonly Action[]
}
