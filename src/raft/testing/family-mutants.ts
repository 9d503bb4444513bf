/**
 * Mutants for the bug families (`sim/mutants/bug-families.ts`) that are not in the simulator's
 * list (`sim/mutants/mutants.ts`). Most of them affect leases, LevelDB, a single branch, or
 * something else that the simulator does not model.
 */
import type { StorageAppendResponse } from '../core/message.ts'
import type { Progress } from '../core/membership/progress.ts'
import type { RaftLog } from '../core/log/raft-log.ts'
import type { Raft } from '../core/raft.ts'
import type { Mutant } from './sim/mutants/mutant.ts'

export const familyMutants: readonly Mutant[] = [
  {
    name: 'learner-campaigns',
    family: 'returning-member',
    description: 'a demoted member keeps campaigning (hashicorp 524)',
    patches: [
      {
        file: 'core/raft.ts',
        find: 'return progress !== undefined && !progress.isLearner &&',
        replace: 'return progress !== undefined &&',
      },
    ],
  },
  {
    name: 'pre-candidate-keeps-leader',
    family: 'pre-vote-lock',
    description: 'a pre-candidate still trusts its leader and rejects other pre-votes (etcd 8334)',
    patches: [
      {
        file: 'core/raft.ts',
        find: `
          this.votes = new Map()
          this.lead = NO_PEER`,
        replace: `
          this.votes = new Map()`,
      },
    ],
  },
  // The runtime cannot trigger the next two bugs, but code that uses the core directly can. The
  // first needs an append that leaves a divergent tail in place, but a new leader finds the last
  // matching entry from exact hints. The second needs entries to be replaced and restored during
  // one write, but that takes a rejection, which is sent only after all earlier writes.
  {
    name: 'commits-beyond-match',
    family: 'early-commit',
    description: "a follower commits up to its own last entry instead of the message's",
    patches: [
      {
        file: 'core/log/raft-log.ts',
        find: 'this.commitTo(Math.min(commit, last))',
        replace: 'this.commitTo(Math.min(commit, CODE(this)))',
        code: ({ lastIndex }: RaftLog) => lastIndex,
      },
    ],
  },
  {
    name: 'completion-of-old-term',
    family: 'stale-write-ack',
    description: 'a write from an earlier term counts while the same entries are being rewritten',
    patches: [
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
    name: 'vote-written-separately',
    family: 'torn-vote',
    description: 'term and vote are stored in a separate write after the entries',
    patches: [
      {
        file: 'storage/level-log-store.ts',
        find: `
          await this.#write([
            ...operations,`,
        replace: `
          await this.#write([...operations])
          await this.#write([`,
      },
    ],
  },
  {
    name: 'idle-follower-stays-probed',
    family: 'stuck-follower',
    description:
      'an up-to-date follower is never sent the append that would end probing (etcd 10308)',
    patches: [
      {
        file: 'core/roles/leader.ts',
        find: "progress.match < raft.log.lastIndex || progress.mode === 'probe'",
        replace: 'progress.match < raft.log.lastIndex',
      },
    ],
  },
  {
    name: 'no-probe-when-window-full',
    family: 'stuck-follower',
    description: 'nothing at all is sent while the window is full (etcd 14633)',
    patches: [
      {
        file: 'core/membership/progress.ts',
        find: "return this.mode === 'snapshot' || this.flowPaused",
        replace: "return this.mode === 'snapshot' || this.flowPaused || CODE(this)",
        code: ({ inflights }: Progress) => inflights.full,
      },
    ],
  },
  {
    name: 'snapshot-failure-ignored',
    family: 'stuck-follower',
    description: 'a leader keeps waiting for a snapshot that was reported as lost (dgraph 2707)',
    patches: [
      {
        file: 'core/roles/leader.ts',
        find: `
          { ok, progress }: { readonly ok: boolean; readonly progress: Progress },
          ): void {
            if (progress.mode !== 'snapshot') return`,
        replace: `
          { ok, progress }: { readonly ok: boolean; readonly progress: Progress },
          ): void {
            if (progress.mode !== 'snapshot' || !ok) return`,
      },
    ],
  },
  {
    name: 'old-snapshot-installed',
    family: 'snapshot-race',
    description: 'a snapshot from before the start of the log is installed',
    patches: [
      {
        file: 'core/roles/append-handler.ts',
        find: 'if (index <= raft.log.committed) return false',
        replace: '',
      },
    ],
  },
  {
    name: 'snapshot-not-pinned',
    family: 'snapshot-race',
    description: 'the log is compacted past a snapshot in transit, so another is needed right away',
    patches: [
      {
        file: 'runtime/log/log-holds.ts',
        find: 'this.#holds.set(peer, { index, sinceMs: undefined })',
        replace: 'void [peer, index]',
      },
    ],
  },
  {
    name: 'log-gap-accepted',
    family: 'log-gap',
    description: 'a log that starts after every snapshot is opened (hashicorp 85)',
    patches: [
      {
        file: 'runtime/recovery/recovery.ts',
        find: 'if (base.index > 0) {',
        replace: 'if (base.index < 0) {',
      },
    ],
  },
  {
    name: 'empty-log-not-aligned',
    family: 'log-gap',
    description: 'an empty log is not recognised as continuing its snapshot (hashicorp 86)',
    patches: [
      {
        file: 'runtime/recovery/recovery.ts',
        find: 'if (index === base.index) return base.term',
        replace: '',
      },
    ],
  },
  {
    name: 'no-empty-entry',
    family: 'wrong-result',
    description: 'a new leader appends no entry of its own term (redisraft)',
    patches: [
      {
        file: 'core/roles/elections.ts',
        find: `
          appendEntries(raft, leader, [{ type: 'normal', data: new Uint8Array() }])`,
        replace: `
          void [leader, appendEntries]`,
      },
    ],
  },
  {
    name: 'new-voters-not-counted',
    family: 'old-quorum',
    description: 'voters that have not responded yet do not count towards quorum (openraft 364)',
    patches: [
      {
        file: 'core/membership/quorum.ts',
        find: 'return at(indexes, this.size - (Math.floor(this.size / 2) + 1))',
        replace: `
          const acknowledged = indexes.filter((each) => each > 0)
          const majority = Math.floor(acknowledged.length / 2) + 1
          return acknowledged.length === 0 ? 0 : at(acknowledged, acknowledged.length - majority)`,
      },
    ],
  },

  {
    name: 'lease-expiry-unchecked',
    family: 'long-lease',
    description:
      'the lease is not checked against the clock at the time of the read (sofa-jraft 25)',
    patches: [
      {
        file: 'runtime/reads/lease.ts',
        find: 'return start !== undefined && nowMs - start.atMs < durationMs',
        replace: 'return start !== undefined && nowMs + durationMs > 0',
      },
    ],
  },

  {
    name: 'commit-never-written',
    family: 'lone-voter',
    description: 'the commit index is not written when idle, so it is unknown after a cold boot',
    patches: [
      {
        file: 'runtime/log/append-writer.ts',
        find: `
          #writeCommit(): void {
            this.exclusive(() => this.#writeHardState())`,
        replace: `
          #writeCommit(): void {
            return
            this.exclusive(() => this.#writeHardState())`,
      },
    ],
  },
  {
    name: 'transfer-outlives-its-term',
    family: 'endless-transfer',
    description: "a leader's transfer state survives into its next term as leader (hashicorp 696)",
    patches: [
      {
        file: 'core/raft.ts',
        find: 'const leader = new LeaderState(this.log.lastIndex)',
        replace: 'const leader = (this.previousLeader ??= new LeaderState(this.log.lastIndex))',
      },
    ],
  },
  {
    name: 'writes-during-transfer',
    family: 'early-transfer',
    description: 'a leader accepts proposals during a leadership transfer (hashicorp 487)',
    patches: [
      {
        file: 'core/roles/leader.ts',
        find: 'if (removed || leader.transferee !== NO_PEER) {',
        replace: 'if (removed) {',
      },
    ],
  },
  {
    name: 'checksum-not-compared',
    family: 'silent-loss',
    description: 'damage inside a LevelDB record is not detected',
    patches: [
      {
        file: 'storage/log-records.ts',
        find: 'return crc32(payload) === expected ? payload : undefined',
        replace: 'return expected >= 0 ? payload : undefined',
      },
    ],
  },
  {
    name: 'gap-undetected',
    family: 'silent-loss',
    description: 'a batch that LevelDB lost from the middle of the log is not detected',
    patches: [
      {
        file: 'storage/level-log-recovery.ts',
        find: 'if (!isContiguous) throw records.corrupt(`expected entry ${expected}, found ${first}`)',
        replace: 'void isContiguous',
      },
    ],
  },
  {
    name: 'lost-tail-undetected',
    family: 'silent-loss',
    description: "LevelDB's silent truncation of its own log is not detected",
    patches: [
      {
        file: 'storage/level-log-store.ts',
        find: 'if (recovered.sequence < acknowledged) {',
        replace: 'if (recovered.sequence < 0 * acknowledged) {',
      },
    ],
  },
  {
    name: 'written-without-sync',
    family: 'silent-loss',
    description: 'writes to LevelDB are not synced (leveldb 193)',
    patches: [
      {
        file: 'storage/level-log-store.ts',
        find: 'await database.batch(operations, { sync: true })',
        replace: 'await database.batch(operations, { sync: false })',
      },
    ],
  },
  {
    name: 'segment-without-sync',
    family: 'unsynced-ack',
    description: 'segments of the file log are not opened for synchronous writes',
    patches: [
      {
        file: 'storage/file-log-segment.ts',
        find: 'open(spare, constants.O_RDWR | constants.O_DSYNC)',
        replace: 'open(spare, constants.O_RDWR)',
      },
    ],
  },
]
