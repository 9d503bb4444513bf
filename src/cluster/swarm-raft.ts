import type { Raft } from '../raft/index.ts'
import type { TransactionResult } from '../store/transactions/transaction.ts'

/** The swarm's Raft group. Its commands are store transactions. */
export type SwarmRaft = Raft<TransactionResult>
