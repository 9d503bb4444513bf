/**
 * Starts a new history on one survivor of a lost quorum. Unlike `recoverCluster`, it does not
 * continue the log: other members may hold different entries at the next indexes and terms, and
 * Raft would mistake those for the survivor's. The survivor's state becomes a snapshot whose index
 * and term are far above those of any other member. Each member that returns is therefore behind,
 * and replaces its whole log and state with that snapshot under Raft's ordinary rules.
 *
 * Terms are divided into ranges, one per history, so a message's term identifies its history. A
 * fork takes effect once the snapshot is stored: after a crash at any later point, startup resets
 * the log to that snapshot.
 */
import { RaftError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import type { Entry, Index, Term } from '../../core/log/entry.ts'
import type { SnapshotSink } from '../../storage/interfaces.ts'
import { memberNumber } from '../membership/member-numbers.ts'
import type { Membership } from '../membership/membership.ts'
import type { ServerId, StateMachine } from '../interfaces.ts'
import { restoreStored } from './recovery.ts'
import { streamPieces, RestoreAssembler } from './restore-entries.ts'
import { membershipAfter, withOpenStores, type Stores } from '../stored-state.ts'

/** Terms and indexes per history: enough for ten entries a second for 13 years. */
const HISTORY_SPAN = 2 ** 32
/**
 * Maximum step between history numbers. A fork advances the number by a random step, so that two
 * survivors that were both forked can be told apart. Safe integers leave room for at least 512
 * forks.
 */
const HISTORY_STEP_MAX = 4_096

/** Returns the number of the history that a term belongs to. It is 0 until a cluster is forked. */
export function historyOf(term: Term): number {
  return Math.floor(term / HISTORY_SPAN)
}

/** Options of `forkCluster`. */
export interface ForkOptions {
  /** The survivor. It becomes the only voter, and all other members become learners. */
  readonly id: ServerId
  /** An empty state machine, into which the stores are replayed. */
  readonly stateMachine: StateMachine<unknown>
  readonly random: Random
  /** Drops entries that the survivor does not know to be committed. By default they are kept. */
  readonly committedOnly?: boolean
  /** May change the replayed state before it is stored at `index`, or throw to store nothing. */
  readonly amend?: (index: Index) => void
}

/**
 * Forks a stopped member's stores. Entries that only other members had are lost, even if they were
 * acknowledged.
 * @throws FAILED_PRECONDITION if the stores are in use or `id` is not a member
 * @throws RESOURCE_EXHAUSTED after hundreds of forks, STORAGE_CORRUPT, STORAGE_FULL
 */
export function forkCluster(stores: Stores, options: ForkOptions): Promise<void> {
  const { id, stateMachine, random, committedOnly = false } = options
  return withOpenStores(stores, async (contents) => {
    const recovered = await restoreStored({ ...stores, stateMachine, log: silentLogger }, contents)
    const { term, commit } = recovered.hardState
    const entries = recovered.entries.filter(({ index }) => {
      return index > recovered.applied.index && (!committedOnly || index <= commit)
    })
    await replay(stateMachine, entries)
    const start = nextHistoryStart(Math.max(term, commit, contents.lastIndex), random)
    const membership = withOnlyVoter(membershipAfter(recovered.membership, entries), id, start)
    options.amend?.(start)
    const metadata = { index: start, term: start, conf: membership.conf }
    await writeSnapshot(
      await stores.snapshotStore.create(metadata, membership.encode()),
      stateMachine,
    )
    await stores.logStore.reset(metadata, { term: start, vote: 0, commit: start })
  })
}

async function replay(machine: StateMachine<unknown>, entries: readonly Entry[]): Promise<void> {
  const restores = new RestoreAssembler()
  for (const entry of entries) {
    if (entry.type === 'restore') {
      const state = restores.consume(entry, entry)
      if (state !== undefined) await machine.restore(streamPieces(state), entry.index)
      continue
    }
    restores.onOtherEntry()
    if (entry.type === 'normal' && entry.data.length > 0) machine.apply([entry])
  }
}

/** Returns the first term and index of a new history above `highest`. */
function nextHistoryStart(highest: number, random: Random): number {
  const history = historyOf(highest) + 1 + random.integer(HISTORY_STEP_MAX)
  if (Number.isSafeInteger((history + 1) * HISTORY_SPAN)) return history * HISTORY_SPAN
  const message = 'raft: this group was forked too often; restore its state into a new group'
  throw new RaftError('RESOURCE_EXHAUSTED', message)
}

function withOnlyVoter(membership: Membership, id: ServerId, index: Index): Membership {
  if (!membership.has(id)) {
    throw new RaftError('FAILED_PRECONDITION', `raft: ${id} is not a member in these stores`)
  }
  const conf = {
    voters: [memberNumber(id)],
    learners: membership.ids.filter((other) => other !== id).map(memberNumber),
    votersOutgoing: [],
    learnersNext: [],
    autoLeave: false,
  }
  return membership.withChange(conf, [], index)
}

async function writeSnapshot(sink: SnapshotSink, machine: StateMachine<unknown>): Promise<void> {
  try {
    for await (const chunk of machine.snapshot()) await sink.write(chunk)
    await sink.commit()
  } catch (error) {
    await sink.cancel()
    throw error
  }
}
