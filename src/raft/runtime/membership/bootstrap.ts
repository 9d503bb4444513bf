/**
 * Bootstraps a new cluster. Each initial member becomes one committed configuration entry at the
 * start of the log (etcd-io/raft `bootstrap.go`), so members that join later learn about the
 * initial members through normal log replay. Every initial member must be given the same list.
 */
import { RaftError } from '../../base/errors.ts'
import { encodeConfChange } from '../../core/membership/conf-change-codec.ts'
import type { ConfChange, Entry } from '../../core/log/entry.ts'
import type { LogStore, SnapshotStore } from '../../storage/interfaces.ts'
import { memberNumber } from './member-numbers.ts'
import { encodeContext } from './membership.ts'
import type { Server } from '../interfaces.ts'
import { assertNotInUse } from '../stores-in-use.ts'

/** Term of the bootstrap entries. */
const FIRST_TERM = 1

/**
 * Opens empty stores, writes the initial configuration, and closes them.
 * @throws FAILED_PRECONDITION if the stores contain state or are in use
 * @throws INVALID_ARGUMENT if there is no voter
 */
export async function bootstrap(
  stores: { readonly logStore: LogStore; readonly snapshotStore: SnapshotStore },
  servers: readonly Server[],
): Promise<void> {
  const entries = bootstrapEntries(servers)
  const { logStore, snapshotStore } = stores
  assertNotInUse(logStore)
  try {
    const { hardState, lastIndex } = await logStore.open()
    await snapshotStore.open()
    const snapshots = await snapshotStore.list()
    if (hardState.term > 0 || lastIndex > 0 || snapshots.length > 0) {
      throw new RaftError('FAILED_PRECONDITION', 'raft: cannot bootstrap; state already exists')
    }
    await logStore.append({
      entries,
      hardState: { term: FIRST_TERM, vote: 0, commit: entries.length },
    })
  } finally {
    await snapshotStore.close()
    await logStore.close()
  }
}

function bootstrapEntries(servers: readonly Server[]): readonly Entry[] {
  if (!servers.some(({ suffrage }) => suffrage === 'voter')) {
    throw new RaftError('INVALID_ARGUMENT', 'raft: the initial configuration has no voter')
  }
  const numbers = new Set(servers.map(({ id }) => memberNumber(id)))
  if (numbers.size !== servers.length) {
    throw new RaftError('INVALID_ARGUMENT', 'raft: two servers have the same ID or member number')
  }
  // Voters go first, as a learner-only group is invalid. Every member sorts the same way.
  const ordered = servers.toSorted((a, b) => rank(a) - rank(b) || (a.id < b.id ? -1 : 1))
  return ordered.map((server, position) => ({
    index: position + 1,
    term: FIRST_TERM,
    type: 'confChange',
    data: encodeConfChange(addServerChange(server)),
  }))
}

function rank({ suffrage }: Server): number {
  return suffrage === 'voter' ? 0 : 1
}

function addServerChange({ id, address, suffrage }: Server): ConfChange {
  const type = suffrage === 'voter' ? 'addVoter' : 'addLearner'
  return {
    transition: 'auto',
    changes: [{ type, peer: memberNumber(id) }],
    context: encodeContext([{ id, address }]),
  }
}
