/** Groups the core's outgoing messages by destination, preserving their order within each group. */
import type { PeerId } from '../../core/log/entry.ts'
import type { Message, SnapshotRequest, StorageAppend, StorageApply } from '../../core/message.ts'

/** Messages by destination. */
interface SortedMessages {
  readonly toWrite: readonly StorageAppend[]
  readonly toApply: readonly StorageApply[]
  readonly toSelf: readonly Message[]
  /** Snapshot requests. Each is sent together with the snapshot's content. */
  readonly snapshots: readonly SnapshotRequest[]
  readonly toOthers: ReadonlyMap<PeerId, readonly Message[]>
}

export function sortMessages(messages: readonly Message[], self: PeerId): SortedMessages {
  const toWrite: StorageAppend[] = []
  const toApply: StorageApply[] = []
  const toSelf: Message[] = []
  const snapshots: SnapshotRequest[] = []
  const toOthers = new Map<PeerId, Message[]>()
  for (const message of messages) {
    if (message.type === 'storageAppend') toWrite.push(message)
    else if (message.type === 'storageApply') toApply.push(message)
    else if (message.to === self) toSelf.push(message)
    else if (message.type === 'snap') snapshots.push(message)
    else {
      const group = toOthers.get(message.to)
      if (group === undefined) toOthers.set(message.to, [message])
      else group.push(message)
    }
  }
  return { toWrite, toApply, toSelf, snapshots, toOthers }
}

/**
 * Message types that are rejected if they arrive from a peer as ordinary messages. The runtime
 * never forwards proposals or leadership transfers through the core, and `snap` only arrives as
 * part of a snapshot transfer.
 */
export const LOCAL_ONLY_MESSAGE_TYPES: ReadonlySet<Message['type']> = new Set([
  'prop',
  'transferLeader',
  'snap',
] as const)
