/** A sample snapshot for transport tests, and a minimal receiver. */
import type { SnapshotTransfer } from '../runtime/interfaces.ts'
import { decodeChunks, encodeChunks } from '../runtime/snapshots/snapshot-chunks.ts'
import { computeDigest, skipBytes } from '../storage/snapshot-generations.ts'

const CONFIGURATION = {
  voters: [1, 2],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
}

/**
 * Builds a transfer from member 1 to member 2 of a snapshot at index 7 and term 3, announced as
 * `sizeBytes` long.
 */
export function sampleTransfer(
  chunks: readonly Uint8Array[],
  sizeBytes = chunks.reduce((sum, { length }) => sum + length, 0),
): SnapshotTransfer {
  const metadata = { index: 7, term: 3, conf: CONFIGURATION }
  return {
    message: { type: 'snap', from: 1, to: 2, term: 3, snapshot: { metadata } },
    metadata,
    membership: Buffer.from('members'),
    sizeBytes,
    digest: computeDigest(chunks),
    read: (offset) => encodeChunks(skipBytes(chunks, offset), offset),
  }
}

/**
 * Reads the content of an incoming transfer from `offset`.
 * @yields the decoded chunks
 */
export async function* readTransfer(
  transfer: SnapshotTransfer,
  offset = 0,
): AsyncGenerator<Uint8Array> {
  yield* decodeChunks(transfer.read(offset), { offset, end: transfer.sizeBytes })
}
