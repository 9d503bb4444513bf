/** Mutants in the runtime that drives the core: writes, snapshots and responses to clients. */
import type { RaftError } from '../../../base/errors.ts'
import type { Index } from '../../../core/log/entry.ts'
import type { LogCache } from '../../../runtime/log/log-cache.ts'
import type { Proposals } from '../../../runtime/log/proposals.ts'
import type { Mutant } from './mutant.ts'

export const runtimeMutants: readonly Mutant[] = [
  {
    name: 'vote-not-written',
    family: 'torn-vote',
    description: 'a vote without a new term is not written',
    patches: [
      {
        file: 'runtime/log/append-writer.ts',
        find: 'return this.#latest.term !== this.#written.term || this.#latest.vote !== this.#written.vote',
        replace: 'return this.#latest.term !== this.#written.term',
      },
    ],
  },
  {
    name: 'snapshot-failure-unreported',
    family: 'stuck-follower',
    description:
      'a failed snapshot transfer is neither retried nor reported, so replication stalls',
    patches: [
      {
        file: 'runtime/driver.ts',
        find: 'this.act(() => this.core.reportSnapshot(peer, ok))',
        replace: 'if (ok) this.act(() => this.core.reportSnapshot(peer, ok))',
      },
      {
        file: 'runtime/snapshots/snapshot-sender.ts',
        find: 'if (!this.#mayTryAgain()) throw error',
        replace: 'if (error !== undefined || !this.#mayTryAgain()) throw error',
      },
    ],
  },
  {
    name: 'continues-after-failed-write',
    family: 'failed-write',
    description: 'a node continues after a write to its log has failed',
    patches: [
      {
        file: 'runtime/log/append-writer.ts',
        find: `
          this.abort()
          this.#hooks.onFailure(error)`,
        replace: '      if (error === undefined) this.abort()',
      },
    ],
  },
  {
    name: 'log-not-aligned',
    family: 'conflicting-log',
    description:
      'the old log is kept after a crash between storing a snapshot and resetting the log',
    patches: [
      {
        file: 'runtime/recovery/recovery.ts',
        find: 'if ((await termAt(logStore, contents, index)) === term)',
        replace: 'if ((await termAt(logStore, contents, index)) !== 0)',
      },
    ],
  },
  {
    name: 'compacts-beyond-snapshot',
    family: 'log-gap',
    description: 'the log is compacted beyond its snapshot',
    patches: [
      {
        file: 'runtime/snapshots/snapshot-manager.ts',
        find: `
          const target = Math.max(
            snapshotIndex - trailingEntries, cache.indexBeforeBytes(trailingBytes))
          const index = Math.min(snapshotIndex, target)`,
        replace: `
          const target = Math.max(
            snapshotIndex - trailingEntries, cache.indexBeforeBytes(trailingBytes))
          const index = CODE(cache, target)`,
        code: (cache: LogCache, target: Index) => Math.min(target + 1, cache.lastIndex()),
      },
    ],
  },
  {
    name: 'compacts-before-snapshot-is-stored',
    family: 'log-gap',
    description: 'the log is compacted while the snapshot is still being written',
    patches: [
      {
        file: 'runtime/snapshots/snapshot-manager.ts',
        find: `
          metadata, membership.encode())
          const stored = await this.#write(sink, chunks, first)
          this.#components.log.info({ index, term, sizeBytes: stored.sizeBytes }, 'took a snapshot')
          if (index > (this.#newest?.metadata.index ?? 0)) this.#newest = stored
          this.compact()`,
        replace: `
          metadata, membership.encode())
          this.#newest = { metadata }
          this.compact()
          const stored = await this.#write(sink, chunks, first)
          this.#components.log.info({ index, term, sizeBytes: stored.sizeBytes }, 'took a snapshot')
          this.#newest = stored
          this.compact()`,
      },
    ],
  },
  {
    name: 'snapshot-acknowledged-early',
    family: 'snapshot-race',
    description: 'a received snapshot is acknowledged before it is installed',
    patches: [
      {
        file: 'runtime/log/append-writer.ts',
        find: `
          await this.#hooks.install(metadata, hardState)
          this.#pendingInstalls -= 1
          this.#written = hardState
          this.#latest = { ...latest, commit: Math.max(latest.commit, metadata.index) }
          if (message.entries.length > 0) await this.#write([message])
          this.#hooks.onDurable(message.responses)`,
        replace: `
          this.#hooks.onDurable(message.responses)
          await this.#hooks.install(metadata, hardState)
          this.#pendingInstalls -= 1
          this.#written = hardState
          this.#latest = { ...latest, commit: Math.max(latest.commit, metadata.index) }
          if (message.entries.length > 0) await this.#write([message])
          this.#hooks.onDurable(message.responses)`,
      },
    ],
  },
  {
    name: 'snapshot-index-too-low',
    family: 'snapshot-race',
    description: 'a snapshot is labelled with an earlier index than its state',
    patches: [
      {
        file: 'runtime/snapshots/snapshot-manager.ts',
        find: 'const metadata = { index, term, conf: membership.conf }',
        replace: 'const metadata = { index: Math.max(1, index - 1), term, conf: membership.conf }',
      },
    ],
  },
  {
    name: 'forwarded-read-ids-reused',
    family: 'reused-read-id',
    description: 'a restarted member reuses its read numbers',
    patches: [
      {
        file: 'core/reads/forwarded-reads.ts',
        find: 'this.#next = this.#random.integer(EPOCHS) * READS_PER_EPOCH + 1',
        replace: 'this.#next = 0 * this.#random.integer(EPOCHS) * READS_PER_EPOCH + 1',
      },
      {
        file: 'runtime/reads/reads.ts',
        find: 'components.random.integer(EPOCHS) * IDS_PER_EPOCH',
        replace: '0 * components.random.integer(EPOCHS) * IDS_PER_EPOCH',
      },
    ],
  },
  {
    name: 'read-served-before-applied',
    family: 'early-read',
    description: 'a read does not wait until its index is applied',
    patches: [
      {
        file: 'runtime/raft.ts',
        find: `
          if (this.appliedIndex >= index) return`,
        replace: `
          if (this.appliedIndex >= 0 * index) return`,
      },
    ],
  },
  {
    name: 'acknowledged-before-sync',
    family: 'unsynced-ack',
    description: 'responses that depend on a write are sent before it completes',
    patches: [
      {
        file: 'runtime/log/append-writer.ts',
        find: `
          await this.#write(group)
          this.#hooks.onDurable(group.flatMap(({ responses }) => responses))`,
        replace: `
          const writing = this.#write(group)
          this.#hooks.onDurable(group.flatMap(({ responses }) => responses))
          await writing`,
      },
    ],
  },
  {
    name: 'two-writes-at-once',
    family: 'unsynced-ack',
    description: 'a write starts before the previous one completes',
    patches: [
      {
        file: 'runtime/log/append-writer.ts',
        find: `
          await this.#components.logStore.append({ entries, hardState })`,
        replace: `
          void this.#components.logStore.append({ entries, hardState })`,
      },
    ],
  },
  {
    name: 'appended-proposal-rejected',
    family: 'wrong-result',
    description: 'a deposed leader reports that pending proposals had no effect',
    patches: [
      {
        file: 'runtime/log/proposals.ts',
        find: `
          const error =
            new RaftError('NOT_LEADER', 'raft proposal: this node is no longer the leader')
          for (const { call } of queued) call.reject(error)`,
        replace: `
          const error =
            new RaftError('NOT_LEADER', 'raft proposal: this node is no longer the leader')
          for (const { call } of queued) call.reject(error)
          void CODE(this, error)`,
        code: (proposals: Proposals<unknown>, error: RaftError) => proposals.abort(error),
      },
    ],
  },
  {
    name: 'result-of-wrong-entry',
    family: 'wrong-result',
    description: 'a proposal gets the result of the entry that another leader put at its index',
    patches: [
      {
        file: 'runtime/log/proposals.ts',
        find: `
          const calls = this.#waiting.get(term)
          calls?.get(index)`,
        replace: `
          const calls = [...this.#waiting.values()].find((each) => each.has(index))
          calls?.get(index)`,
      },
    ],
  },
  {
    name: 'empty-batch-proposed',
    family: 'wrong-result',
    description: 'a batch whose calls have all timed out is proposed, which crashes the process',
    patches: [
      {
        file: 'runtime/log/proposals.ts',
        find: 'if (batch.length === 0) continue',
        replace: '',
      },
    ],
  },
]
