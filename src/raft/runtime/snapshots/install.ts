/** Replaces the log and state machine with a received snapshot that is already stored. */
import type { HardState, SnapshotMetadata } from '../../core/log/entry.ts'
import type { StoredSnapshot } from '../../storage/ports.ts'
import type { Applier } from '../log/applier.ts'
import type { LogCache } from '../log/log-cache.ts'
import type { Members } from '../membership/members.ts'
import { Membership } from '../membership/membership.ts'
import type { RaftComponents } from '../options.ts'
import type { Proposals } from '../log/proposals.ts'
import type { SnapshotKeeper } from './snapshot-keeper.ts'
import type { SnapshotTransfers } from './snapshot-transfers.ts'

interface InstallParts<R> {
  readonly components: RaftComponents<R>
  readonly transfers: SnapshotTransfers
  readonly applier: Applier<R>
  readonly cache: LogCache
  readonly members: Members
  readonly snapshots: SnapshotKeeper
  readonly proposals: Proposals<R>
}

/** Runs between two log writes. The log is reset first; `recovery.ts` handles a crash here. */
export async function install<R>(
  parts: InstallParts<R>,
  metadata: SnapshotMetadata,
  hardState: HardState,
): Promise<StoredSnapshot> {
  await parts.applier.drained()
  const { logStore, snapshotStore, stateMachine, log } = parts.components
  const stored = await parts.transfers.find(metadata)
  await logStore.reset(metadata, hardState)
  await stateMachine.restore(snapshotStore.read(stored.id), metadata.index)
  parts.cache.reset(metadata)
  parts.applier.restored(metadata.index, metadata.term)
  parts.members.replace(Membership.decode(metadata.conf, stored.membership))
  parts.snapshots.installed(stored)
  parts.proposals.onRestored(metadata.index)
  log.info({ index: metadata.index, sizeBytes: stored.sizeBytes }, 'installed a snapshot')
  return stored
}
