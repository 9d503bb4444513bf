/** Replaces the log and state machine with a received snapshot that is already stored. */
import type { HardState, SnapshotMetadata } from '../../core/log/entry.ts'
import type { StoredSnapshot } from '../../storage/interfaces.ts'
import type { Applier } from '../log/applier.ts'
import type { LogCache } from '../log/log-cache.ts'
import type { Members } from '../membership/members.ts'
import { Membership } from '../membership/membership.ts'
import type { RaftComponents } from '../options.ts'
import type { Proposals } from '../log/proposals.ts'
import type { SnapshotManager } from './snapshot-manager.ts'
import type { SnapshotTransfers } from './snapshot-transfers.ts'

interface InstallContext<R> {
  readonly components: RaftComponents<R>
  readonly transfers: SnapshotTransfers
  readonly applier: Applier<R>
  readonly cache: LogCache
  readonly members: Members
  readonly snapshots: SnapshotManager
  readonly proposals: Proposals<R>
}

/**
 * Installs the snapshot. Runs between two log writes. The log is reset before the state machine is
 * restored; `recovery.ts` handles a crash partway through.
 */
export async function install<R>(
  context: InstallContext<R>,
  metadata: SnapshotMetadata,
  hardState: HardState,
): Promise<StoredSnapshot> {
  await context.applier.drained()
  const { logStore, snapshotStore, stateMachine, log } = context.components
  const stored = await context.transfers.find(metadata)
  await logStore.reset(metadata, hardState)
  await stateMachine.restore(snapshotStore.read(stored.id), metadata.index)
  context.cache.reset(metadata)
  context.applier.restored(metadata.index, metadata.term)
  context.members.replace(Membership.decode(metadata.conf, stored.membership))
  context.snapshots.installed(stored)
  context.proposals.onRestored(metadata.index)
  log.info({ index: metadata.index, sizeBytes: stored.sizeBytes }, 'installed a snapshot')
  return stored
}
