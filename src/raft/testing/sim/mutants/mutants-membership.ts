/** Mutants in membership changes. */
import type { Mutant } from './mutant.ts'

export const membershipMutants: readonly Mutant[] = [
  {
    name: 'change-before-own-commit',
    family: 'overlapping-changes',
    description: 'a new leader changes the membership before its log is applied',
    patches: [
      {
        file: 'core/raft.ts',
        find: 'this.pendingConfIndex = lastIndex',
        replace: 'this.pendingConfIndex = Math.min(0, lastIndex)',
      },
      {
        file: 'runtime/raft.ts',
        find: 'await this.waitApplied(this.#driver.leadershipIndex, options)',
        replace: '',
      },
    ],
  },
  {
    name: 'changes-overlap',
    family: 'overlapping-changes',
    description: 'a change is accepted before the previous one has taken effect',
    patches: [
      {
        file: 'core/membership/conf-changes.ts',
        find: 'if (leader.pendingConfIndex > applied)',
        replace: 'if (leader.pendingConfIndex < 0)',
      },
      {
        file: 'runtime/raft.ts',
        find: 'this.appliedIndex) || this.configuration.joint',
        replace: 'this.appliedIndex) && this.configuration.joint',
      },
    ],
  },
  {
    name: 'joint-commit-by-one-half',
    family: 'joint-configuration',
    description: 'in a joint configuration, the incoming half alone can commit',
    patches: [
      {
        file: 'core/membership/quorum.ts',
        find: 'return Math.min(this.incoming.committedIndex(acked), this.outgoing.committedIndex(acked))',
        replace: 'return this.incoming.committedIndex(acked)',
      },
    ],
  },
  {
    name: 'joint-vote-by-one-half',
    family: 'joint-configuration',
    description: 'in a joint configuration, the incoming half alone can elect a leader',
    patches: [
      {
        file: 'core/membership/quorum.ts',
        find: `
          const first = this.incoming.voteResult(votes)
          const second = this.outgoing.voteResult(votes)`,
        replace: `
          const first = this.incoming.voteResult(votes)
          const second = first`,
      },
    ],
  },
  {
    name: 'joint-never-left',
    family: 'joint-configuration',
    description: 'a joint configuration is never left',
    patches: [
      {
        file: 'core/log/applied.ts',
        find: 'if (log.applied < leader.pendingConfIndex) return',
        replace: 'if (log.applied >= 0) return',
      },
    ],
  },
  {
    name: 'multiple-changes-without-joint',
    family: 'joint-configuration',
    description: 'several changes are applied together without a joint configuration',
    patches: [
      {
        file: 'core/membership/conf-changer.ts',
        find: "if (change.transition === 'auto' && change.changes.length === 1)",
        replace: "if (change.transition === 'auto')",
      },
      {
        file: 'core/membership/conf-changer.ts',
        find: 'if (before.symmetricDifference(draft.incoming).size > 1)',
        replace: 'if (before.symmetricDifference(draft.incoming).size > 9)',
      },
    ],
  },
  {
    name: 'campaign-with-unapplied-change',
    family: 'unapplied-change',
    description: 'a member campaigns in a configuration that it knows to be outdated',
    patches: [
      {
        file: 'core/roles/elections.ts',
        find: "if (raft.log.containsConfChange(applied, committed)) return 'unappliedConfChange'",
        replace: "if (applied > committed) return 'unappliedConfChange'",
      },
    ],
  },
  {
    name: 'half-is-a-quorum',
    family: 'old-quorum',
    description: 'half of an even number of voters can commit',
    patches: [
      {
        file: 'core/membership/quorum.ts',
        find: 'this.size - (Math.floor(this.size / 2) + 1)',
        replace: 'this.size - Math.ceil(this.size / 2)',
      },
    ],
  },
  {
    name: 'half-elects',
    family: 'old-quorum',
    description: 'half of an even number of voters can elect a leader',
    patches: [
      {
        file: 'core/membership/quorum.ts',
        find: 'const quorum = Math.floor(this.size / 2) + 1',
        replace: 'const quorum = Math.ceil(this.size / 2)',
      },
    ],
  },
  {
    name: 'removed-leader-stays',
    family: 'returning-member',
    description: 'a removed leader does not step down',
    patches: [
      {
        file: 'runtime/core-settings.ts',
        find: `
          disableProposalForwarding: true,
          stepDownOnRemoval: true,
          informVoters: true`,
        replace: `
          disableProposalForwarding: true,
          stepDownOnRemoval: false,
          informVoters: true`,
      },
    ],
  },
  {
    name: 'voters-not-informed',
    family: 'unapplied-change',
    description: 'voters never learn that a change is committed once its leader is gone',
    patches: [
      {
        file: 'runtime/core-settings.ts',
        find: `
          disableProposalForwarding: true,
          stepDownOnRemoval: true,
          informVoters: true`,
        replace: `
          disableProposalForwarding: true,
          stepDownOnRemoval: true,
          informVoters: false`,
      },
    ],
  },
  {
    name: 'informer-keeps-its-lease',
    family: 'pre-vote-lock',
    description: 'a member that informs voters never forgets its unreachable leader',
    patches: [{ file: 'core/ticking.ts', find: 'raft.lead = NO_PEER', replace: '' }],
  },
]
