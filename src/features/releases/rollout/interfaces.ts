/** The dependencies of a rollout. */
import type { SwarmRaft } from '../../../cluster/swarm-raft.ts'
import type { MemberFormats } from '../../../cluster/upgrade/member-formats.ts'
import type { Mesh } from '../../../mesh/interfaces.ts'
import type { Proposer } from '../../../store/transactions/transaction.ts'
import type { StoreView } from '../../../store/view.ts'
import type { NodeReleases } from '../node-releases.ts'
import type { BaseComponents } from '../../../base/components.ts'

export interface RolloutMember {
  readonly nodeId: string
  readonly store: StoreView
  readonly proposer: Proposer
  readonly raft: Pick<SwarmRaft, 'leader' | 'configuration' | 'progressOf' | 'transferLeadership'>
  readonly mesh: Pick<Mesh, 'peer' | 'onPeer' | 'request'>
  readonly formats: Pick<MemberFormats, 'isBehind' | 'lacking'>
}

export interface RolloutComponents extends BaseComponents {
  readonly member: RolloutMember
  readonly releases: Pick<NodeReleases, 'status' | 'prepare' | 'switchTo' | 'has'>
}
