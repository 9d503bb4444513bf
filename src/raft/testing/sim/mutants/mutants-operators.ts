/** Mutants in recovery, staging and restores. */
import type { Membership } from '../../../runtime/membership/membership.ts'
import type { Mutant } from './mutant.ts'

export const operatorMutants: readonly Mutant[] = [
  {
    name: 'recovery-keeps-lost-member',
    family: 'joint-configuration',
    description: 'a survivor that is forced to continue alone still depends on lost members',
    patches: [
      {
        file: 'runtime/stored-state.ts',
        find: "...removed.map((id) => single({ type: 'remove', peer: memberNumber(id) })),",
        replace:
          "...removed.slice(1).map((id) => single({ type: 'remove', peer: memberNumber(id) })),",
      },
    ],
  },
  {
    name: 'recovery-not-committed',
    family: 'joint-configuration',
    description: 'the configuration forced by an operator is not treated as committed',
    patches: [
      {
        file: 'runtime/stored-state.ts',
        find: `
          const { hardState, lastIndex } = contents
          const membership = await membershipAt(stores, contents, lastIndex)
          if (membership === Membership.none) {
            throw new RaftError('FAILED_PRECONDITION', 'raft: there is no state to recover')
          }
          const last = { index: lastIndex, term: hardState.term + 1 }
          const entries = forcedEntries(membership, servers, last)
          const commit = lastIndex + entries.length`,
        replace: `
          const { hardState, lastIndex } = contents
          const membership = await membershipAt(stores, contents, lastIndex)
          if (membership === Membership.none) {
            throw new RaftError('FAILED_PRECONDITION', 'raft: there is no state to recover')
          }
          const last = { index: lastIndex, term: hardState.term + 1 }
          const entries = forcedEntries(membership, servers, last)
          const { commit } = hardState`,
      },
    ],
  },
  {
    name: 'recovery-reads-only-the-snapshot',
    family: 'joint-configuration',
    description: 'recovery uses the membership in the snapshot and ignores the log',
    patches: [
      {
        file: 'runtime/stored-state.ts',
        find: 'if (end <= start) return from',
        replace: 'if (end <= start || CODE(from)) return from',
        code: ({ ids }: Membership) => ids.length > 0,
      },
    ],
  },
  {
    name: 'promoted-before-caught-up',
    family: 'overlapping-changes',
    description: 'a staged server becomes a voter before it has caught up with the leader',
    patches: [
      {
        file: 'runtime/membership/staging.ts',
        find: 'if (match >= target && this.#hasRecentContact(candidate.id)) return',
        replace: 'if (match >= 0 * target) return',
      },
    ],
  },
  {
    name: 'promoted-twice',
    family: 'overlapping-changes',
    description: 'two concurrent requests stage the same server, and both report its promotion',
    patches: [
      {
        file: 'runtime/membership/staging.ts',
        find: 'if (this.#candidates.has(id)) {',
        replace: "if (id === '' && this.#candidates.has(id)) {",
      },
    ],
  },
  {
    name: 'promoted-after-removal',
    family: 'overlapping-changes',
    description: 'a server that was removed while awaiting promotion is promoted anyway',
    patches: [
      {
        file: 'runtime/membership/staging.ts',
        find: 'if (!this.#isMember(candidate.id)) throw removedError(candidate)',
        replace: 'if (!this.#isMember(candidate.id)) return',
      },
    ],
  },
  {
    name: 'snapshot-inside-restore',
    family: 'snapshot-race',
    description: 'a snapshot taken during a restore covers chunks that it does not contain',
    patches: [
      {
        file: 'runtime/log/applier.ts',
        find: 'return this.#restores.before ?? { index',
        replace: 'return { index',
      },
    ],
  },
  {
    name: 'no-snapshot-inside-restore',
    family: 'stuck-follower',
    description: 'no snapshot is taken during a restore, although a required voter may need one',
    patches: [
      {
        file: 'runtime/log/applier.ts',
        find: `
          return this.#isRestoring
          }
          get snapshotPosition(): EntryId {
            return this.#restores.before ??`,
        replace: `
          return this.#restores.before !== undefined || this.#isRestoring
          }
          get snapshotPosition(): EntryId {
            return this.#restores.before ??`,
      },
    ],
  },
  {
    name: 'restore-outcome-misreported',
    family: 'wrong-result',
    description: 'a restore with an unknown outcome is reported as having had no effect',
    patches: [
      {
        file: 'runtime/recovery/restore.ts',
        find: `
          const { index, term } = await this.#propose('end')
          this.#assertTerm(term)
          if (index === begin.index + this.#pieces + 1) return index
          const interrupted = 'restore: interrupted by another entry; it had no effect, so retry it'
          throw new RaftError('UNAVAILABLE', interrupted)`,
        replace: `
          const { index, term } = await this.#propose('end').catch((reason) => {
            throw new RaftError('NOT_LEADER', String(reason))
          })
          this.#assertTerm(term)
          if (index === begin.index + this.#pieces + 1) return index
          const interrupted = 'restore: interrupted by another entry; it had no effect, so retry it'
          throw new RaftError('UNAVAILABLE', interrupted)`,
      },
    ],
  },
  {
    name: 'restore-interruption-missed',
    family: 'wrong-result',
    description: 'a restore that another entry interrupted is reported as successful',
    patches: [
      {
        file: 'runtime/recovery/restore.ts',
        find: 'if (index === begin.index + this.#pieces + 1) return index',
        replace: 'if (index > begin.index) return index',
      },
    ],
  },
  {
    name: 'partial-restore',
    family: 'wrong-result',
    description: 'a restore whose source failed is completed instead of cancelled',
    patches: [
      {
        file: 'runtime/recovery/restore.ts',
        find: "data: encodeRestore('cancel')",
        replace: "data: encodeRestore('end')",
      },
    ],
  },
  {
    name: 'restore-size-unchecked',
    family: 'wrong-result',
    description: 'a restore takes effect although its size differs from the announced one',
    patches: [
      {
        file: 'runtime/recovery/restore.ts',
        find: 'if (sizeBytes === undefined || sizeBytes === this.#sizeBytes) return',
        replace: 'if (sizeBytes !== 0) return',
      },
    ],
  },
  {
    name: 'restore-misreports-pending-writes',
    family: 'wrong-result',
    description:
      'writes still in the log when a restore starts are reported as having had no effect',
    patches: [
      {
        file: 'runtime/recovery/restore.ts',
        find: "new RaftError('ABORTED', message)",
        replace: "new RaftError('NOT_LEADER', message)",
      },
    ],
  },
  {
    name: 'restore-not-aborted',
    family: 'snapshot-race',
    description: 'other kinds of entry do not abort a restore in progress',
    patches: [
      {
        file: 'runtime/recovery/restore-entries.ts',
        find: `
          return this.#current?.before
          }
          onOtherEntry(): void {
            this.#current = undefined`,
        replace: `
          return this.#current?.before
          }
          onOtherEntry(): void {`,
      },
      {
        file: 'runtime/recovery/restore-entries.ts',
        find: 'if (this.#current !== undefined && term !== this.#current.term) this.#current = undefined',
        replace: 'if (term < 0) this.#current = undefined',
      },
    ],
  },
]
