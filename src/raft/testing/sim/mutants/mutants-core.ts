/** Mutants in elections, replication, reads and leadership transfers. */
import type { EntryId, Index } from '../../../core/log/entry.ts'
import type { StorageAppendResponse } from '../../../core/message.ts'
import type { RaftLog } from '../../../core/log/raft-log.ts'
import type { Raft } from '../../../core/raft.ts'
import type { Mutant } from './mutant.ts'

export const coreMutants: readonly Mutant[] = [
  {
    name: 'no-pre-vote',
    family: 'returning-member',
    description: 'a previously isolated member returns with a higher term and deposes the leader',
    patches: [
      {
        file: 'runtime/core-settings.ts',
        find: `
          asyncStorageWrites: true,
          preVote: true,
          checkQuorum: true`,
        replace: `
          asyncStorageWrites: true,
          preVote: false,
          checkQuorum: true`,
      },
    ],
  },
  {
    name: 'stale-pre-vote-ignored',
    family: 'pre-vote-lock',
    description:
      'a pre-vote with a lower term gets no response, so its sender never learns the term',
    patches: [
      {
        file: 'core/step.ts',
        find: `
          type === 'preVote') {
            rejectStalePreVote(raft, message)`,
        replace: "type === 'preVote') {",
      },
    ],
  },
  {
    name: 'stale-leader-ignored',
    family: 'pre-vote-lock',
    description: 'a leader with a lower term is not told about the higher one',
    patches: [{ file: 'core/step.ts', find: 'sendAcceptance(raft, from, 0)', replace: '' }],
  },
  {
    name: 'no-step-down',
    family: 'partial-partition',
    description:
      'a leader without a quorum does not step down, and stops the members it reaches from voting',
    patches: [
      { file: 'core/roles/leader.ts', find: '!raft.tracker.quorumActive()', replace: 'false' },
    ],
  },
  {
    name: 'vote-forgotten',
    family: 'erased-vote',
    description: 'stepping down within a term erases the vote',
    patches: [{ file: 'core/raft.ts', find: 'if (term !== this.term) {', replace: '{' }],
  },
  {
    name: 'double-vote',
    family: 'erased-vote',
    description: 'a member also votes for a second candidate in the same term',
    patches: [
      {
        file: 'core/roles/elections.ts',
        find: 'const granted = mayVote &&',
        replace: 'const granted =',
      },
    ],
  },
  {
    name: 'log-not-compared',
    family: 'erased-vote',
    description: 'a candidate with a shorter log gets votes',
    patches: [
      {
        file: 'core/roles/elections.ts',
        find: '&& raft.log.isUpToDate({ term: logTerm, index })',
        replace: '&& (logTerm >= 0 || index > 0)',
      },
    ],
  },
  {
    name: 'vote-not-loaded',
    family: 'torn-vote',
    description: 'a restarted member has forgotten its vote',
    patches: [
      {
        file: 'core/raft.ts',
        find: `
          this.term = hard.term
          this.vote = hard.vote`,
        replace: 'this.term = hard.term',
      },
    ],
  },
  {
    name: 'repeated-vote-rejected',
    family: 'repeated-request',
    description: 'a candidate that already has the vote is rejected when it asks again',
    patches: [{ file: 'core/roles/elections.ts', find: 'raft.vote === from ||', replace: '' }],
  },
  {
    name: 'learner-does-not-vote',
    family: 'unaware-voter',
    description: 'a learner that has not learnt of its promotion does not vote',
    patches: [
      {
        file: 'core/roles/elections.ts',
        find: 'const granted = mayVote && raft.log',
        replace: 'const granted = mayVote && CODE(raft) && raft.log',
        code: ({ promotable }: Raft) => promotable,
      },
    ],
  },
  {
    name: 'one-step-back',
    family: 'slow-back-off',
    description: 'a leader backs off one entry at a time through a long divergent tail',
    patches: [
      {
        file: 'core/roles/leader.ts',
        find: 'progress.maybeDecrease(index, probe)',
        replace: 'progress.maybeDecrease(index, index - 1)',
      },
    ],
  },
  {
    name: 'window-never-freed',
    family: 'stuck-follower',
    description: 'acknowledgements do not free the window',
    patches: [
      { file: 'core/roles/leader.ts', find: 'progress.inflights.freeTo(index)', replace: '' },
    ],
  },
  {
    name: 'no-snapshot-when-compacted',
    family: 'stuck-follower',
    description: 'a member that needs compacted entries is sent nothing',
    patches: [
      {
        file: 'core/roles/replication.ts',
        find: `
          const logTerm = raft.log.term(previous)
          if (logTerm === 'compacted') return maybeSendSnapshot(raft, to, progress)`,
        replace: `
          const logTerm = raft.log.term(previous)
          if (logTerm === 'compacted') return false`,
      },
    ],
  },
  {
    name: 'window-unlimited',
    family: 'unbounded-window',
    description: 'there is no limit on the messages in flight to an unresponsive member',
    patches: [
      {
        file: 'core/membership/inflights.ts',
        find: 'return this.count >= this.#maxMessages || this.#bytes >= this.#maxBytes',
        replace: 'return this.#maxMessages < 0 || this.#bytes >= 2 * this.#maxBytes',
      },
    ],
  },
  {
    name: 'commits-older-terms',
    family: 'early-commit',
    description: 'entries of earlier terms are committed by counting (Raft, figure 8)',
    patches: [
      {
        file: 'core/roles/replication.ts',
        find: 'return raft.log.maybeCommit({ term: raft.term, index: raft.tracker.committedIndex() })',
        replace: `
          const majority = raft.tracker.committedIndex()
          return raft.log.maybeCommit({ term: CODE(raft, majority), index: majority })`,
        code: ({ log }: Raft, index: Index) => log.termOrZero(index),
      },
    ],
  },
  {
    name: 'commit-after-rejection',
    family: 'early-commit',
    description: 'a follower adopts the commit index although its own entries may differ',
    patches: [
      {
        file: 'core/roles/append-handler.ts',
        find: 'const matched = raft.log.maybeAppend({ index, term: logTerm }, entries, commit)',
        replace: `
          const matched = raft.log.maybeAppend({ index, term: logTerm }, entries, commit)
          if (matched === undefined) CODE(raft, commit)`,
        code: ({ log }: Raft, commit: Index) => log.commitTo(Math.min(commit, log.lastIndex)),
      },
    ],
  },
  {
    name: 'heartbeat-beyond-match',
    family: 'early-commit',
    description: 'heartbeats send the commit index to members that may not have the entries',
    patches: [
      {
        file: 'core/roles/replication.ts',
        find: 'const commit = Math.min(progress.match, raft.log.committed)',
        replace: 'const commit = raft.log.committed',
      },
    ],
  },
  {
    name: 'any-predecessor',
    family: 'stale-write-ack',
    description: 'entries are appended after an entry with the wrong term',
    patches: [
      {
        file: 'core/log/raft-log.ts',
        find: 'if (!this.matches(previous)) return undefined',
        replace: 'if (CODE(this, previous)) return undefined',
        code: ({ lastIndex }: RaftLog, previous: EntryId) => previous.index > lastIndex,
      },
    ],
  },
  {
    name: 'conflict-kept',
    family: 'stale-write-ack',
    description: 'entries that conflict with the leader are kept',
    patches: [
      {
        file: 'core/log/raft-log.ts',
        find: 'if (this.matches({ index, term })) continue',
        replace: 'if (CODE(this, index) || this.matches({ index, term })) continue',
        code: ({ lastIndex }: RaftLog, index: Index) => index <= lastIndex,
      },
    ],
  },
  {
    name: 'completion-of-replaced-entries',
    family: 'stale-write-ack',
    description: 'a write counts as complete although its entries have since been replaced',
    patches: [
      {
        file: 'core/log/unstable.ts',
        find: "if (term !== id.term) return this.#ignoreStable(id, 'mismatch', term)",
        replace: '',
      },
      {
        file: 'core/step.ts',
        find: "if (message.index !== 0) emitIgnored(raft, 'staleAppendIgnored', message)",
        replace: 'if (message.index !== 0) CODE(raft, message)',
        code: ({ log }: Raft, { index, logTerm }: StorageAppendResponse) =>
          log.unstable.stableTo({ index, term: logTerm }),
      },
    ],
  },
  {
    name: 'completion-of-later-entries',
    family: 'stale-write-ack',
    description: 'a completed write also marks later entries as durable',
    patches: [
      {
        file: 'core/step.ts',
        find: 'if (index !== 0) raft.log.unstable.stableTo({ index, term: logTerm })',
        replace: 'if (index !== 0 && logTerm > 0) raft.log.unstable.stableTo(CODE(raft))',
        code: ({ log }: Raft) => log.last,
      },
    ],
  },
  {
    name: 'unsynced-self-ack',
    family: 'unsynced-ack',
    description: 'a leader counts its own entry before it is durable',
    patches: [
      {
        file: 'core/roles/replication.ts',
        find: 'sendAcceptance(raft, raft.id, raft.log.lastIndex)',
        replace: `
          void CODE(raft)
          sendAcceptance(raft, raft.id, raft.log.lastIndex)`,
        code: ({ tracker, id, log }: Raft) => tracker.progress(id)?.maybeUpdate(log.lastIndex),
      },
    ],
  },
  {
    name: 'leads-before-own-vote',
    family: 'unsynced-ack',
    description: 'a candidate becomes leader while its own vote is still being written',
    patches: [
      {
        file: 'core/roles/elections.ts',
        find: 'else if (mayLead(raft)) lead(raft)',
        replace: 'else lead(raft)',
      },
    ],
  },
  {
    name: 'vote-before-sync',
    family: 'unsynced-ack',
    description: 'a vote is sent before it is durable',
    patches: [{ file: 'core/raft.ts', find: "type === 'voteResp' || ", replace: '' }],
  },
  {
    name: 'stale-snapshot-installed',
    family: 'snapshot-race',
    description: 'a snapshot that is older than the log is installed',
    patches: [
      {
        file: 'core/roles/append-handler.ts',
        find: 'if (index <= raft.log.committed) return false',
        replace: 'if (index < 0) return false',
      },
    ],
  },
  {
    name: 'snapshot-keeps-conflicting-log',
    family: 'conflicting-log',
    description: 'a snapshot keeps a log that has a different term at its index',
    patches: [
      {
        file: 'core/roles/append-handler.ts',
        find: 'if (raft.log.matches({ index, term })) {',
        replace: 'if (index <= CODE(raft)) {',
        code: ({ log }: Raft) => log.lastIndex,
      },
    ],
  },
  {
    name: 'reads-before-first-commit',
    family: 'early-read',
    description: 'a new leader returns a read index before it has committed anything',
    patches: [
      {
        file: 'core/reads/read-requests.ts',
        find: `
          if (committedInTerm(raft)) {
            serve(`,
        replace: `
          if (raft !== undefined) {
            serve(`,
      },
    ],
  },
  {
    name: 'read-round-reused',
    family: 'reused-read-id',
    description: 'heartbeat rounds share one number, so late responses confirm later reads',
    patches: [
      { file: 'core/reads/reads.ts', find: 'this.#round += 1\n', replace: 'this.#round = 1\n' },
      {
        file: 'core/reads/reads.ts',
        find: 'if (confirmed <= this.#confirmed) return []',
        replace: 'if (confirmed < this.#confirmed) return []',
      },
    ],
  },
  {
    name: 'read-without-quorum',
    family: 'reused-read-id',
    description: 'a response from a single member confirms a read',
    patches: [
      {
        file: 'core/reads/reads.ts',
        find: 'const confirmed = Math.min(quorum, this.#round)',
        replace: 'const confirmed = quorum < 0 ? quorum : this.#round',
      },
    ],
  },
  {
    name: 'transfer-never-aborted',
    family: 'endless-transfer',
    description: 'a failed transfer is never abandoned, which blocks all writes',
    patches: [
      {
        file: 'core/ticking.ts',
        find: 'transferee !== NO_PEER && raft.now',
        replace: 'transferee < NO_PEER && raft.now',
      },
    ],
  },
  {
    name: 'transfer-to-lagging-member',
    family: 'early-transfer',
    description: 'the target of a transfer is told to campaign before it has caught up',
    patches: [
      {
        file: 'core/roles/transfer.ts',
        find: 'if (progress.match < raft.log.lastIndex) {',
        replace: 'if (progress.match < 0) {',
      },
    ],
  },
]
