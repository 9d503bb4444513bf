/** Bounds the work of one planning pass, so that it never blocks the event loop for long. */
import { TRANSACTION_ACTIONS_MAX } from '../../store/transactions/transaction.ts'

/** The most actions that one pass writes, and the most changed objects that it handles. */
export interface PassLimits {
  readonly actions: number
  readonly nodes: number
  readonly services: number
  readonly slots: number
  /** Nodes that are examined to rank them for pending tasks. */
  readonly rankedNodes: number
}

export const PASS_LIMITS: PassLimits = {
  actions: TRANSACTION_ACTIONS_MAX,
  nodes: 50,
  services: 100,
  slots: 600,
  rankedNodes: 1_000,
}
