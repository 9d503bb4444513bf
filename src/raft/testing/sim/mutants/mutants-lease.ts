/** Mutants in leases, and in the reads that a sole voter may serve after a restart. */
import type { Clock } from '../../../base/clock.ts'
import type { Raft } from '../../../core/raft.ts'
import type { Mutant } from './mutant.ts'

export const leaseMutants: readonly Mutant[] = [
  {
    name: 'lease-outlives-transfer',
    family: 'long-lease',
    description: 'a lease continues after the leader has told another member to campaign',
    patches: [
      { file: 'core/roles/transfer.ts', find: '  leader.reads.forfeitLease()\n', replace: '' },
    ],
  },
  {
    name: 'lease-by-wall-clock',
    family: 'long-lease',
    description: 'a lease is measured on the wall clock, which can be set back',
    patches: [
      {
        file: 'runtime/reads/lease.ts',
        find: 'const nowMs = this.#components.clock.monotonicMs()',
        replace: 'const nowMs = CODE(this.#components.clock)',
        code: (clock: Clock) => clock.wallMs(),
      },
      {
        file: 'runtime/driver.ts',
        find: 'const startMs = this.#components.clock.monotonicMs()',
        replace: 'const startMs = CODE(this.#components.clock)',
        code: (clock: Clock) => clock.wallMs(),
      },
    ],
  },
  {
    name: 'lease-checked-by-timer',
    family: 'long-lease',
    description: 'lease expiry is checked by a timer instead of at the time of the read',
    patches: [
      {
        file: 'runtime/reads/lease.ts',
        find: 'const nowMs = this.#components.clock.monotonicMs()',
        replace: 'const nowMs = this.lastTickMs ?? 0',
      },
      {
        file: 'runtime/reads/lease.ts',
        find: `
          }: { readonly startMs: number; readonly openedRound: number | undefined },
          ): void {
            if (!leaseReads) return`,
        replace: `
          }: { readonly startMs: number; readonly openedRound: number | undefined },
          ): void {
            if (!leaseReads) return
            this.lastTickMs = startMs`,
      },
    ],
  },
  {
    name: 'lease-twice-as-long',
    family: 'long-lease',
    description: 'a lease lasts as long as the longest randomised election timeout',
    patches: [
      {
        file: 'runtime/reads/lease.ts',
        find: 'return Math.max(0, electionTicks - PARTIAL_TICKS) * tickMs * (1 - DRIFT_FRACTION)',
        replace: 'return (2 * electionTicks - PARTIAL_TICKS) * tickMs * (1 - DRIFT_FRACTION)',
      },
    ],
  },
  {
    name: 'lease-without-margins',
    family: 'long-lease',
    description: 'a lease lasts a full election timeout, with no margin for ticks and drift',
    patches: [
      {
        file: 'runtime/reads/lease.ts',
        find: 'return Math.max(0, electionTicks - PARTIAL_TICKS) * tickMs * (1 - DRIFT_FRACTION)',
        replace:
          'return Math.max(0, electionTicks - 0 * PARTIAL_TICKS) * tickMs * (1 - 0 * DRIFT_FRACTION)',
      },
    ],
  },
  {
    name: 'staleness-from-response',
    family: 'long-lease',
    description: 'staleness is measured from the response instead of from the request',
    patches: [
      {
        file: 'runtime/reads/freshness.ts',
        find: `
          this.#clock = clock
          }
          record(requestedAtMs: number, index: Index): void {`,
        replace: `
          this.#clock = clock
          }
          record(requestedAtMs: number, index: Index): void {
            requestedAtMs = CODE(this.#clock)`,
        code: (clock: Clock) => clock.monotonicMs(),
      },
    ],
  },
  {
    name: 'bounded-not-applied',
    family: 'long-lease',
    description: 'a response proves the freshness of a state that has not applied its index',
    patches: [
      {
        file: 'runtime/reads/freshness.ts',
        find: 'index <= appliedIndex',
        replace: 'index > 0 || appliedIndex > 0',
      },
    ],
  },
  {
    name: 'lease-from-response',
    family: 'long-lease',
    description: 'a lease starts when a round is acknowledged instead of when it is sent',
    patches: [
      {
        file: 'runtime/reads/lease.ts',
        find: `
          const start = this.#sent.findLast(({ round }) => round <= rounds.confirmedRound)
          return start !== undefined && nowMs - start.atMs < durationMs`,
        replace: `
          if ((this.seen?.source === rounds ? this.seen.upTo : 0) < rounds.confirmedRound) {
            this.seen = { source: rounds, upTo: rounds.confirmedRound, atMs: nowMs }
          }
          const start = this.seen?.source === rounds ? this.seen : undefined
          return start !== undefined && nowMs - start.atMs < durationMs`,
      },
    ],
  },
  {
    name: 'lease-forgotten-at-restart',
    family: 'long-lease',
    description: 'a restarted voter votes immediately, although it may have granted a lease',
    patches: [
      {
        file: 'core/raft.ts',
        find: 'this.#noVotesUntil = this.options.electionTicks',
        replace: 'this.#noVotesUntil = 0',
      },
    ],
  },
  {
    name: 'lease-forgotten-with-connection',
    family: 'long-lease',
    description: 'a follower that loses its connection to the leader votes despite the lease',
    patches: [
      {
        file: 'core/roles/follower.ts',
        find: `
          if (raft.options.readOnly === 'lease') {
            raft.emit({ type: 'forgetLeaderRefused' })
            return
          }
          if (raft.lead === NO_PEER) return`,
        replace: 'if (raft.lead === NO_PEER) return',
      },
    ],
  },
  {
    name: 'lease-before-first-commit',
    family: 'long-lease',
    description: 'a new leader serves lease reads before it has committed anything',
    patches: [
      {
        file: 'core/raft-core.ts',
        find: 'return committedInTerm(this.#raft) ? leader.reads : undefined',
        replace: 'return leader.reads',
      },
    ],
  },
  {
    name: 'lease-read-not-applied',
    family: 'long-lease',
    description: 'a lease read does not wait for committed entries to be applied',
    patches: [
      {
        file: 'runtime/raft.ts',
        find: 'await this.waitApplied(this.commitIndex, call)',
        replace: 'await this.waitApplied(0 * this.commitIndex, call)',
      },
    ],
  },
  {
    name: 'sole-voter-reads-early',
    family: 'lone-voter',
    description: 'a restarted sole voter returns a read index before it has committed anything',
    patches: [
      {
        file: 'core/reads/read-requests.ts',
        find: `
          if (committedInTerm(raft)) {
            serve(`,
        replace: `
          if (committedInTerm(raft) || CODE(raft)) {
            serve(`,
        code: ({ tracker }: Raft) => tracker.membership.voters.isSingleton,
      },
    ],
  },
  {
    name: 'sole-voter-holds-lease-early',
    family: 'lone-voter',
    description: 'a sole voter holds its lease before it knows what is committed',
    patches: [
      {
        file: 'runtime/reads/lease.ts',
        find: `
          if (!leaseReads || leaseRounds === undefined) return false
          if (isOnlyVoter) return true`,
        replace: `
          if (leaseReads && isOnlyVoter) return true
          if (!leaseReads || leaseRounds === undefined) return false`,
      },
    ],
  },
]
