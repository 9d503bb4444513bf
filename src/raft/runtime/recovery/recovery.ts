/**
 * Recovers a node's durable state at startup. It restores the latest readable snapshot and aligns
 * the log with it; the core then reapplies the rest of the log.
 *
 * After a crash between storing a received snapshot and resetting the log, the log ends before the
 * snapshot or has a different term at the snapshot's index, so the log is reset here (the
 * `conflicting-log` bug family). If the snapshot is older than the start of the log, there is a gap
 * and the node refuses to start (the `log-gap` bug family).
 */
import { RaftError, errorText, isRaftError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { ConfState, Entry, HardState, Index, Term } from '../../core/log/entry.ts'
import { EMPTY_CONFIGURATION } from '../../storage/empty-log.ts'
import type {
  LogContents,
  LogStore,
  SnapshotStore,
  StoredSnapshot,
} from '../../storage/interfaces.ts'
import { Membership } from '../membership/membership.ts'
import type { StateMachine } from '../interfaces.ts'

interface RecoveryComponents {
  readonly logStore: LogStore
  readonly snapshotStore: SnapshotStore
  readonly stateMachine: StateMachine<unknown>
  readonly log: Logger
}

/** The state to start from. */
export interface Recovered {
  readonly hardState: HardState
  readonly base: { readonly index: Index; readonly term: Term }
  readonly entries: readonly Entry[]
  /** The state machine's position. */
  readonly applied: { readonly index: Index; readonly term: Term }
  readonly conf: ConfState
  readonly membership: Membership
  readonly snapshot: StoredSnapshot | undefined
}

/**
 * Opens the stores and restores the state machine.
 * @throws STORAGE_CORRUPT, or any other error from the stores or the state machine
 */
export async function recover(components: RecoveryComponents): Promise<Recovered> {
  const { logStore, snapshotStore } = components
  const contents = await logStore.open()
  await snapshotStore.open()
  return restoreStored(components, contents)
}

/** Like {@link recover}, for stores that are already open. */
export async function restoreStored(
  components: RecoveryComponents,
  contents: LogContents,
): Promise<Recovered> {
  const { logStore } = components
  const snapshot = await restoreNewest(components, contents)
  if (snapshot === undefined) return recoverWithoutSnapshot(logStore, contents)
  const { metadata } = snapshot
  const aligned = await alignLog(components, contents, snapshot)
  const { base, lastIndex, hardState } = aligned
  return {
    hardState,
    base,
    entries: await logStore.read(base.index + 1, lastIndex + 1),
    applied: { index: metadata.index, term: metadata.term },
    conf: metadata.conf,
    membership: Membership.decode(metadata.conf, snapshot.membership),
    snapshot,
  }
}

async function recoverWithoutSnapshot(
  logStore: LogStore,
  contents: LogContents,
): Promise<Recovered> {
  const { base, lastIndex, hardState } = contents
  if (base.index > 0) {
    throw new RaftError(
      'STORAGE_CORRUPT',
      `raft: the log starts after entry ${base.index}, but no snapshot covers it`,
    )
  }
  return {
    hardState,
    base,
    entries: await logStore.read(1, lastIndex + 1),
    applied: { index: 0, term: 0 },
    conf: EMPTY_CONFIGURATION,
    membership: Membership.none,
    snapshot: undefined,
  }
}

/** Restores the latest intact snapshot that is not older than the start of the log. */
async function restoreNewest(
  { snapshotStore, stateMachine, log }: RecoveryComponents,
  { base }: LogContents,
): Promise<StoredSnapshot | undefined> {
  for (const stored of await snapshotStore.list()) {
    if (stored.metadata.index < base.index) continue
    try {
      await stateMachine.restore(snapshotStore.read(stored.id), stored.metadata.index)
      return stored
    } catch (error) {
      if (!isRaftError(error, 'STORAGE_CORRUPT')) throw error
      log.error(
        { snapshot: stored.id, err: errorText(error) },
        'snapshot is damaged, trying an older one',
      )
    }
  }
  return undefined
}

/** Ensures that the log continues from the snapshot, resetting it if necessary. */
export async function alignLog(
  { logStore, log }: Pick<RecoveryComponents, 'logStore' | 'log'>,
  contents: LogContents,
  { metadata }: StoredSnapshot,
): Promise<LogContents> {
  const { index, term } = metadata
  const hardState = raiseToSnapshot(contents.hardState, index, term)
  if ((await termAt(logStore, contents, index)) === term) return { ...contents, hardState }
  log.warn(
    { index, term, lastIndex: contents.lastIndex },
    'log does not match the snapshot, resetting it',
  )
  await logStore.reset(metadata, hardState)
  return { base: metadata, lastIndex: index, hardState, tornEntries: contents.tornEntries }
}

async function termAt(
  logStore: LogStore,
  { base, lastIndex }: LogContents,
  index: Index,
): Promise<Term | undefined> {
  if (index === base.index) return base.term
  if (index > lastIndex) return undefined
  const [entry] = await logStore.read(index, index + 1)
  return entry?.term
}

/**
 * Raises the commit index and term to at least those of a snapshot. The snapshot's existence proves
 * that both were reached.
 */
function raiseToSnapshot(hardState: HardState, index: Index, term: Term): HardState {
  const commit = Math.max(hardState.commit, index)
  return hardState.term >= term ? { ...hardState, commit } : { term, vote: 0, commit }
}
