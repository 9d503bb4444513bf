import type { Action } from '../../store/transactions/transaction.ts'

/** A transaction that `resealing.ts` should propose next. */
export interface ResealingStep {
  readonly name: string
  /** The service whose environments this step seals, if any. */
  readonly service?: string
  /** Builds the actions. Building them is expensive, so it is deferred until they are proposed. */
  readonly actions: () => readonly Action[]
}
