/** Mistakes in elections, replication, reads and transfers. */
import type { EntryId, Index } from '../../core/log/entry.ts'
import type { StorageAppendResponse } from '../../core/message.ts'
import type { RaftLog } from '../../core/log/raft-log.ts'
import type { Raft } from '../../core/raft.ts'
import type { Mutant } from './mutant.ts'

/** See `mutants.ts`. */
export const coreMutants: readonly Mutant[] = [
  {
    name: 'no-pre-vote',
    family: 'returning-member',
    mistake: 'a member that was cut off comes back with a higher term and deposes the leader',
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
    name: 'old-pre-vote-unanswered',
    family: 'pre-vote-lock',
    mistake: 'a pre-vote of a lower term is not answered, so its sender never learns the term',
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
    name: 'old-leader-unanswered',
    family: 'pre-vote-lock',
    mistake: 'a leader of a lower term is not told of the higher one',
    patches: [{ file: 'core/step.ts', find: 'sendAcceptance(raft, from, 0)', replace: '' }],
  },
  {
    name: 'no-step-down',
    family: 'partial-partition',
    mistake: 'a leader without a quorum goes on and keeps those that it reaches from voting',
    patches: [
      { file: 'core/roles/leader.ts', find: '!raft.tracker.quorumActive()', replace: 'false' },
    ],
  },
  {
    name: 'vote-forgotten',
    family: 'erased-vote',
    mistake: 'stepping down within a term erases the vote',
    patches: [{ file: 'core/raft.ts', find: 'if (term !== this.term) {', replace: '{' }],
  },
  {
    name: 'any-vote',
    family: 'erased-vote',
    mistake: 'a second candidate of a term gets a vote, too',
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
    mistake: 'a candidate with a shorter log gets votes',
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
    mistake: 'a restarted member has forgotten its vote',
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
    name: 'repeated-vote-refused',
    family: 'repeated-request',
    mistake: 'the candidate that has the vote already is refused when it asks again',
    patches: [{ file: 'core/roles/elections.ts', find: 'raft.vote === from ||', replace: '' }],
  },
  {
    name: 'learner-does-not-vote',
    family: 'unaware-voter',
    mistake: 'a learner that was promoted and does not know it does not vote',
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
    mistake: 'a leader goes back entry by entry through a long divergent tail',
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
    mistake: 'acknowledgements do not free the window',
    patches: [
      { file: 'core/roles/leader.ts', find: 'progress.inflights.freeTo(index)', replace: '' },
    ],
  },
  {
    name: 'no-snapshot-when-compacted',
    family: 'stuck-follower',
    mistake: 'a member that needs compacted entries is sent nothing',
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
    mistake: 'any number of messages is on its way to a member that does not answer',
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
    mistake: 'entries of earlier terms are committed by counting (Raft, figure 8)',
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
    name: 'commits-though-refused',
    family: 'early-commit',
    mistake:
      'a follower commits what the leader committed, though it may hold something else there',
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
    mistake: 'heartbeats tell the commit index to members that may not hold the entries',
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
    family: 'overtaken-write',
    mistake: 'entries are appended behind an entry of another term',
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
    family: 'overtaken-write',
    mistake: 'entries that conflict with the leader are kept',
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
    family: 'overtaken-write',
    mistake: 'a write counts as done though its entries were replaced meanwhile',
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
    family: 'overtaken-write',
    mistake: 'a finished write counts for the entries behind it, too',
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
    name: 'own-copy-counts-at-once',
    family: 'unsynced-promise',
    mistake: 'a leader counts its own entry before that is durable',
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
    family: 'unsynced-promise',
    mistake: 'a candidate leads by the votes of others while its own is still being written',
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
    family: 'unsynced-promise',
    mistake: 'a vote is answered before it is durable',
    patches: [{ file: 'core/raft.ts', find: "type === 'voteResp' || ", replace: '' }],
  },
  {
    name: 'stale-snapshot-installed',
    family: 'snapshot-race',
    mistake: 'a snapshot that the log has passed is installed',
    patches: [
      {
        file: 'core/roles/append-handler.ts',
        find: 'if (index <= raft.log.committed) return false',
        replace: 'if (index < 0) return false',
      },
    ],
  },
  {
    name: 'snapshot-over-other-log',
    family: 'other-log',
    mistake: 'a snapshot leaves a log alone that holds another term at its place',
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
    mistake: 'a new leader names a read index before it has committed anything',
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
    family: 'reused-read-number',
    mistake: 'rounds of heartbeats have one number, so that late answers confirm later reads',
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
    family: 'reused-read-number',
    mistake: 'the answer of one member confirms a read',
    patches: [
      {
        file: 'core/reads/reads.ts',
        find: 'const confirmed = Math.min(quorum, this.#round)',
        replace: 'const confirmed = quorum < 0 ? quorum : this.#round',
      },
    ],
  },
  {
    name: 'transfer-never-given-up',
    family: 'endless-transfer',
    mistake: 'a transfer that does not succeed is never given up: no more writes',
    patches: [
      {
        file: 'core/ticking.ts',
        find: 'transferee !== NO_PEER && raft.now',
        replace: 'transferee < NO_PEER && raft.now',
      },
    ],
  },
  {
    name: 'transfer-to-one-behind',
    family: 'early-transfer',
    mistake: 'the target of a transfer is told to campaign before it has everything',
    patches: [
      {
        file: 'core/roles/transfer.ts',
        find: 'if (progress.match < raft.log.lastIndex) {',
        replace: 'if (progress.match < 0) {',
      },
    ],
  },
]
