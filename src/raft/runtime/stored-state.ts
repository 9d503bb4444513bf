/**
 * Offline operations on a stopped member's stores: inspecting them, and forcing a new configuration
 * after quorum is permanently lost. Source: hashicorp/raft `HasExistingState`, `GetConfiguration`,
 * `RecoverCluster`; etcd's `--force-new-cluster`.
 */
import { assert } from '../base/assert.ts'
import { RaftError } from '../base/errors.ts'
import { silentLogger } from '../base/log.ts'
import { ConfChanger, restoreTracker } from '../core/membership/conf-changer.ts'
import { decodeConfChange, encodeConfChange } from '../core/membership/conf-change-codec.ts'
import { isConfChange } from '../core/log/entry.ts'
import type { ConfChange, ConfChangeSingle, Entry, Index, Term } from '../core/log/entry.ts'
import { Tracker } from '../core/membership/tracker.ts'
import type { LogContents, LogStore, SnapshotStore } from '../storage/interfaces.ts'
import { memberNumber } from './membership/member-numbers.ts'
import { decodeContext, encodeContext, Membership } from './membership/membership.ts'
import { INFLIGHT_BYTES_MAX, INFLIGHT_MESSAGES_MAX } from './options.ts'
import type { Configuration, Server } from './interfaces.ts'
import { alignLog } from './recovery/recovery.ts'
import { assertNotInUse } from './stores-in-use.ts'

/** A member's stores. They must be closed, because each call opens and closes them. */
export interface Stores {
  readonly logStore: LogStore
  readonly snapshotStore: SnapshotStore
}

const INFLIGHT_LIMITS = {
  maxInflightMessages: INFLIGHT_MESSAGES_MAX,
  maxInflightBytes: INFLIGHT_BYTES_MAX,
}

/** Reports whether the stores contain state. @throws FAILED_PRECONDITION if they are in use */
export function hasExistingState(stores: Stores): Promise<boolean> {
  return withOpenStores(stores, async ({ hardState, lastIndex }) => {
    const snapshots = await stores.snapshotStore.list()
    return hardState.term > 0 || lastIndex > 0 || snapshots.length > 0
  })
}

/**
 * Returns the last configuration known to be committed, or `undefined` if the stores are empty.
 * @throws FAILED_PRECONDITION if the stores are in use, STORAGE_CORRUPT
 */
export function readConfiguration(stores: Stores): Promise<Configuration | undefined> {
  return withOpenStores(stores, async (contents) => {
    const membership = await membershipAt(stores, contents, contents.hardState.commit)
    return membership === Membership.none ? undefined : membership.configuration
  })
}

/**
 * Forces the membership to `servers` without consensus, for a cluster that has permanently lost its
 * quorum. The next `Raft.open` on these stores starts with the new configuration.
 *
 * This is unsafe, and the caller accepts these risks:
 * - Every entry in this log becomes committed, even those that never reached a quorum.
 * - Entries that only the lost members had are gone, even if they were acknowledged. Choose the
 *   survivor with the highest last term, then the highest last index, and run this only there.
 * - The other members must not run with the old configuration, or they could elect their own
 *   leader. Wipe them and rejoin them under new IDs. To keep members whose logs may be ahead of
 *   this one, use `forkCluster` instead.
 *
 * @throws FAILED_PRECONDITION if the stores are in use or empty, INVALID_ARGUMENT if `servers` has
 * no voter, STORAGE_CORRUPT
 */
export async function recoverCluster(stores: Stores, servers: readonly Server[]): Promise<void> {
  checkServers(servers)
  await withOpenStores(stores, async (storedContents) => {
    const contents = await alignWithSnapshot(stores, storedContents)
    const { hardState, lastIndex } = contents
    const membership = await membershipAt(stores, contents, lastIndex)
    if (membership === Membership.none) {
      throw new RaftError('FAILED_PRECONDITION', 'raft: there is no state to recover')
    }
    const last = { index: lastIndex, term: hardState.term + 1 }
    const entries = forcedEntries(membership, servers, last)
    const commit = lastIndex + entries.length
    await stores.logStore.append({ entries, hardState: { term: last.term, vote: 0, commit } })
  })
}

/** Opens the stores, runs `use` and closes them. @throws FAILED_PRECONDITION if they are in use */
export async function withOpenStores<T>(
  stores: Stores,
  use: (contents: LogContents) => Promise<T>,
): Promise<T> {
  const { logStore, snapshotStore } = stores
  assertNotInUse(logStore)
  try {
    const contents = await logStore.open()
    await snapshotStore.open()
    return await use(contents)
  } finally {
    await snapshotStore.close()
    await logStore.close()
  }
}

/**
 * Aligns the log with the newest snapshot, as startup does, in case the member crashed after
 * storing the snapshot but before resetting the log.
 */
async function alignWithSnapshot(
  { logStore, snapshotStore }: Stores,
  contents: LogContents,
): Promise<LogContents> {
  const [newest] = await snapshotStore.list()
  if (newest === undefined || newest.metadata.index < contents.base.index) return contents
  return alignLog({ logStore, log: silentLogger }, contents, newest)
}

/** Returns the membership after all stored changes up to `index`. */
async function membershipAt(
  { logStore, snapshotStore }: Stores,
  { base, lastIndex }: LogContents,
  index: Index,
): Promise<Membership> {
  const [newest] = await snapshotStore.list()
  const start = newest?.metadata.index ?? 0
  if (start < base.index) {
    const message = `raft: the log starts after entry ${base.index}, but no snapshot covers it`
    throw new RaftError('STORAGE_CORRUPT', message)
  }
  const from =
    newest === undefined
      ? Membership.none
      : Membership.decode(newest.metadata.conf, newest.membership)
  const end = Math.min(index, lastIndex)
  if (end <= start) return from
  return membershipAfter(from, await logStore.read(start + 1, end + 1))
}

/** Returns the membership after applying the configuration changes in `entries`. */
export function membershipAfter(from: Membership, entries: readonly Entry[]): Membership {
  return entries.filter(({ type }) => isConfChange(type)).reduce(applyChange, from)
}

function applyChange(membership: Membership, { index, data }: Entry): Membership {
  const change = decodeConfChange(data)
  const tracker = restoreTracker(new Tracker(INFLIGHT_LIMITS), membership.conf, index)
  const result = new ConfChanger(tracker, index).change(change)
  assert(result.ok, 'a logged configuration change must be valid')
  return membership.withChange(result.tracker.confState(), decodeContext(change.context), index)
}

/**
 * Builds entries that leave any joint configuration, then add voters, add learners and remove the
 * rest, one server at a time.
 */
function forcedEntries(
  membership: Membership,
  servers: readonly Server[],
  last: { readonly index: Index; readonly term: Term },
): readonly Entry[] {
  const desired = new Set(servers.map(({ id }) => id))
  const removed = membership.ids.filter((id) => !desired.has(id))
  const changes: readonly ConfChange[] = [
    ...(membership.conf.votersOutgoing.length > 0 ? [LEAVE_JOINT] : []),
    ...servers.filter(({ suffrage }) => suffrage === 'voter').map(addServerChange),
    ...servers.filter(({ suffrage }) => suffrage === 'learner').map(addServerChange),
    ...removed.map((id) => single({ type: 'remove', peer: memberNumber(id) })),
  ]
  return changes.map((change, position) => ({
    index: last.index + position + 1,
    term: last.term,
    type: 'confChangeV2',
    data: encodeConfChange(change),
  }))
}

const LEAVE_JOINT: ConfChange = { transition: 'auto', changes: [] }

function addServerChange({ id, address, suffrage }: Server): ConfChange {
  const type = suffrage === 'voter' ? 'addVoter' : 'addLearner'
  const change = single({ type, peer: memberNumber(id) })
  return { ...change, context: encodeContext([{ id, address }]) }
}

function single(change: ConfChangeSingle): ConfChange {
  return { transition: 'auto', changes: [change] }
}

function checkServers(servers: readonly Server[]): void {
  if (!servers.some(({ suffrage }) => suffrage === 'voter')) {
    throw new RaftError('INVALID_ARGUMENT', 'raft: the new configuration has no voter')
  }
  if (new Set(servers.map(({ id }) => memberNumber(id))).size !== servers.length) {
    throw new RaftError('INVALID_ARGUMENT', 'raft: two servers have the same ID or member number')
  }
}
