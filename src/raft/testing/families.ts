/**
 * Lists mutants for each bug family (`sim/mutants/bug-families.ts`), with the test that must
 * fail for each. `scripts/raft-families.ts` installs the mutants and runs those tests, and
 * `families.test.ts` checks that everything named here still exists. If several tests detect a
 * mutant, only the test that was written for that bug is listed.
 */
import { defined } from '../base/assert.ts'
import { BUG_FAMILIES, byFamily } from './sim/mutants/bug-families.ts'
import { MUTANTS } from './sim/mutants/mutants.ts'
import { familyMutants } from './family-mutants.ts'
import type { Mutant } from './sim/mutants/mutant.ts'

/** A mutant and the test that detects it. */
export interface MutationCase {
  readonly mutant: string
  /** The test file, relative to `src/raft`. */
  readonly file: string
  readonly title: string
}

/** The simulator's mutants, plus those that only unit tests detect. */
export const ALL_MUTANTS: readonly Mutant[] = [...MUTANTS, ...familyMutants]

export function findAnyMutant(name: string): Mutant | undefined {
  return ALL_MUTANTS.find((mutant) => mutant.name === name)
}

/** The mutants that each test must detect, by file and test title. */
const DETECTED_BY: Readonly<Record<string, Readonly<Record<string, readonly string[]>>>> = {
  'core/roles/paper-elections.test.ts': {
    '§5.2: a member votes for the first candidate in a term, and only for that one': [
      'double-vote',
      'vote-not-loaded',
      'repeated-vote-rejected',
    ],
  },
  'core/roles/paper-replication.test.ts': {
    '§5.4.1: a voter with a more up-to-date log rejects the candidate': ['log-not-compared'],
    '§5.4.2: a leader commits by counting replicas only for entries of its term': [
      'commits-older-terms',
    ],
    '§5.3: a follower overwrites conflicts but is not truncated by a stale append': [
      'conflict-kept',
    ],
    '§5.3: a follower that lacks the previous entry rejects the append with a hint': [
      'any-predecessor',
    ],
  },
  'core/families.test.ts': {
    'a stale pre-vote is rejected with the current term, which the sender adopts': [
      'stale-pre-vote-ignored',
    ],
    'a pre-candidate forgets its leader and grants pre-votes to others': [
      'pre-candidate-keeps-leader',
    ],
    'a member stuck in a higher term recovers by responding to the stale leader': [
      'stale-leader-ignored',
    ],
    'a leader with one follower steps down so that the others can form a quorum': ['no-step-down'],
    'a candidate that loses an election keeps its vote for the rest of the term': [
      'vote-forgotten',
    ],
    'a snapshot older than the start of the log is ignored': ['old-snapshot-installed'],
    'after a change enlarges the quorum, the old quorum can no longer commit': [
      'new-voters-not-counted',
    ],
    'responses from a minority do not confirm a read': ['read-without-quorum'],
    'a candidate does not become leader until its own vote is on disk': ['leads-before-own-vote'],
  },
  'core/raft-core.test.ts': {
    'a long divergent tail costs one rejection per term, not one per entry': ['one-step-back'],
    'a follower whose in-flight appends were lost catches up after a heartbeat': [
      'no-probe-when-window-full',
    ],
    'in-flight appends to a follower are limited by count and by bytes': ['window-unlimited'],
    'a follower commits no entry that the leader has not confirmed': ['commits-beyond-match'],
  },
  'core/membership/conf-changes.test.ts': {
    'a learner replicates the log but neither counts towards quorum nor campaigns': [
      'learner-campaigns',
    ],
    'a configuration change is rejected while another may still be pending': [
      'change-before-own-commit',
      'changes-overlap',
    ],
    'a joint configuration needs both majorities to commit and to elect': [
      'joint-commit-by-one-half',
      'joint-vote-by-one-half',
    ],
    'a multi-step change enters a joint configuration and leaves it automatically': [
      'joint-never-left',
    ],
    'a member does not campaign while a committed configuration change is unapplied': [
      'campaign-with-unapplied-change',
    ],
  },
  'core/reads/reads.test.ts': {
    "a read waits for the leader's first commit": [
      'reads-before-first-commit',
      'sole-voter-reads-early',
      'no-empty-entry',
    ],
    'a late response for one read does not confirm a later one': ['read-round-reused'],
    'a follower forwards reads and ignores responses from before a restart': [
      'forwarded-read-ids-reused',
    ],
    'a transfer ends the lease for the rest of the term, even if it fails': [
      'lease-outlives-transfer',
    ],
  },
  'core/log/storage.test.ts': {
    'a lagging follower gets a snapshot, resent if lost, and then the rest': [
      'no-snapshot-when-compacted',
      'snapshot-failure-ignored',
    ],
    'the acknowledgement of a superseded write does not mark anything durable': [
      'completion-of-old-term',
    ],
    'within a term, an acknowledgement only counts for the entry that was written': [
      'completion-of-replaced-entries',
    ],
    'a log that conflicts with the snapshot is discarded entirely': [
      'snapshot-keeps-conflicting-log',
    ],
    'votes and acknowledgements are not sent until their write completes': ['vote-before-sync'],
  },
  'core/roles/transfer.test.ts': {
    'a failed transfer is aborted after an election timeout': ['transfer-never-aborted'],
    'the target catches up first, even when a follower requests the transfer': [
      'transfer-to-lagging-member',
    ],
    'leadership is transferred immediately and the old leader becomes a follower': [
      'writes-during-transfer',
    ],
  },
  'core/properties.test.ts': {
    'the committed index is the highest that a majority of both configurations has': [
      'half-is-a-quorum',
    ],
    'an election is decided once the outstanding votes cannot change the result': ['half-elects'],
    'the quorums before and after a configuration change always overlap': [
      'multiple-changes-without-joint',
    ],
  },
  'testing/scripts.test.ts': {
    "etcd's 383 cases in testdata pass byte for byte": [
      'learner-does-not-vote',
      'window-never-freed',
      'unsynced-self-ack',
    ],
    'additional script: heartbeat response ends probing': ['idle-follower-stays-probed'],
  },
  'runtime/log/append-writer.test.ts': {
    'a vote in the same term is also written before its response is sent': ['vote-not-written'],
    'after a failed write, there are no more responses or writes': ['continues-after-failed-write'],
    'appends that arrive during a write are batched into the next one': [
      'acknowledged-before-sync',
      'two-writes-at-once',
    ],
  },
  'runtime/recovery/recovery.test.ts': {
    'a snapshot beyond the log or with a different term replaces the log': ['log-not-aligned'],
    'a compacted log without a snapshot is corrupt': ['log-gap-accepted'],
  },
  'runtime/log/proposals.test.ts': {
    'a command that times out while queued is never proposed': ['empty-batch-proposed'],
  },
  'runtime/raft.test.ts': {
    'a partitioned member does not disrupt the leader when it rejoins': ['no-pre-vote'],
    'a proposal overwritten by another leader fails with NOT_LEADER': ['result-of-wrong-entry'],
    'a proposal committed by the next leader still returns its result': [
      'appended-proposal-rejected',
    ],
  },
  'runtime/membership/membership.test.ts': {
    'a leader that removes itself steps down and is replaced': ['removed-leader-stays'],
  },
  'runtime/snapshots/snapshots.test.ts': {
    'a follower and a new learner that are far behind get a snapshot': ['empty-log-not-aligned'],
    'newer snapshots do not restart a slow transfer': ['snapshot-not-pinned'],
    'a member that cold-boots alone applies everything it knew to be committed': [
      'commit-never-written',
    ],
  },
  'runtime/reads/reads.test.ts': {
    'a leader that was suspended for longer than its lease does not serve a read': [
      'lease-expiry-unchecked',
    ],
  },
  'runtime/raft-calls.test.ts': {
    'a transfer interrupted by quorum loss does not outlive its term': [
      'transfer-outlives-its-term',
    ],
  },
  'storage/storage.integration.test.ts': {
    'any damaged batch is reported as corruption, because it was acknowledged': [
      'checksum-not-compared',
    ],
    'a gap or a missing tail is reported as corruption': ['gap-undetected'],
    'restoring an older database is detected as a loss of acknowledged writes': [
      'lost-tail-undetected',
    ],
  },
  'storage/synced-writes.test.ts': {
    'each write is one synced LevelDB batch that includes the term and vote': [
      'vote-written-separately',
      'written-without-sync',
    ],
    'segments of the file log are open for synchronous writes': ['segment-without-sync'],
  },
}

/** Every mutant with its test, sorted by family. */
export const MUTATION_CASES: readonly MutationCase[] = Object.entries(DETECTED_BY)
  .flatMap(([file, titles]) =>
    Object.entries(titles).flatMap(([title, mutants]) =>
      mutants.map((mutant) => ({ mutant, file, title })),
    ),
  )
  .toSorted((a, b) => byFamily(getMutant(a), getMutant(b)))

/** Returns the mutant of a detection. */
export function getMutant({ mutant }: MutationCase): Mutant {
  return defined(findAnyMutant(mutant), `the mutant "${mutant}"`)
}

/** Generates `docs/internals/raft-bug-families.md`. */
export function familiesPage(): string {
  const rows = MUTATION_CASES.map((detection) => {
    const { family, name, description } = getMutant(detection)
    return `| \`${family}\` | \`${name}\`: ${description} | \`${detection.file}\`: ${detection.title} |`
  })
  return [
    '# Raft bug families and the tests that detect them',
    '',
    'These bugs occurred in other Raft implementations. Comments in `src/raft` refer to them by the names below,',
    'and the public issues are in parentheses. This page is generated by `node scripts/raft-families.ts --write`.',
    '',
    '| family | what goes wrong |',
    '| --- | --- |',
    ...Object.entries(BUG_FAMILIES).map(([name, summary]) => `| \`${name}\` | ${summary} |`),
    '',
    '## Tests',
    '',
    'Each mutant below is a deliberate bug that is applied to the production source as it is loaded. The test next',
    'to it must then fail. `node scripts/raft-families.ts` checks this for all of them. For the simulator, run',
    '`npm run sim -- --mutations`.',
    '',
    '| family | mutant | test that fails |',
    '| --- | --- | --- |',
    ...rows,
    '',
  ].join('\n')
}
