import type { Raft } from '../raft/index.ts'
import type { TransactionResult } from '../store/transactions/transaction.ts'

/** The Raft group of the swarm: its commands are transactions. */
export type SwarmRaft = Raft<TransactionResult>
