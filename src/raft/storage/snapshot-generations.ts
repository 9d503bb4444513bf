/**
 * Logic shared by all snapshot stores: retention, pinning, ordering, equality and reading from an
 * offset.
 */
import { createHash } from 'node:crypto'
import { RaftError } from '../base/errors.ts'
import type { SnapshotIdentity, StoredSnapshot } from './interfaces.ts'

/** Number of snapshots to keep: the newest, and a fallback in case the newest is damaged. */
export const SNAPSHOT_GENERATIONS = 2

/**
 * Sorts newest first by log index. Of two snapshots at the same index, the one with the higher
 * serial number comes first.
 */
export function newestFirst(a: StoredSnapshot, b: StoredSnapshot): number {
  return b.metadata.index - a.metadata.index || parseSerial(b.id) - parseSerial(a.id)
}

/** Parses the serial number from `<term>-<index>-<serial>`. */
export function parseSerial(id: string): number {
  return Number(id.slice(id.lastIndexOf('-') + 1))
}

/** Whether both are the same snapshot, byte for byte. */
export function isSameSnapshot(a: SnapshotIdentity, b: SnapshotIdentity): boolean {
  return (
    a.digest === b.digest &&
    a.sizeBytes === b.sizeBytes &&
    a.metadata.index === b.metadata.index &&
    a.metadata.term === b.metadata.term &&
    Buffer.compare(a.membership, b.membership) === 0
  )
}

/** Computes the digest of in-memory content. */
export function computeDigest(chunks: readonly Uint8Array[]): string {
  const hash = createHash('sha256')
  for (const chunk of chunks) hash.update(chunk)
  return hash.digest('hex')
}

/** Creates the error for a received snapshot that differs from the announced one. */
export function snapshotMismatch({ metadata: { term, index } }: SnapshotIdentity): RaftError {
  const message = `snapshot ${term}-${index} was discarded because its size or digest is wrong`
  return new RaftError('UNAVAILABLE', message)
}

/** Reference counts of pinned snapshots. */
export class SnapshotPins {
  readonly #counts = new Map<string, number>()

  has(id: string): boolean {
    return this.#counts.has(id)
  }

  add(id: string): void {
    this.#counts.set(id, (this.#counts.get(id) ?? 0) + 1)
  }

  /** Removes one pin. Returns true if it was the last. */
  remove(id: string): boolean {
    const left = (this.#counts.get(id) ?? 1) - 1
    if (left > 0) this.#counts.set(id, left)
    else this.#counts.delete(id)
    return left <= 0
  }

  /** Returns the unpinned snapshots beyond the retained generations. `sorted` is newest first. */
  surplus<T extends { readonly id: string }>(sorted: readonly T[]): readonly T[] {
    return sorted.slice(SNAPSHOT_GENERATIONS).filter(({ id }) => !this.has(id))
  }
}

/**
 * Skips the first `offset` bytes of `chunks`.
 * @yields the remaining part of each chunk
 */
export async function* skipBytes(
  chunks: Iterable<Uint8Array> | AsyncIterable<Uint8Array>,
  offset: number,
): AsyncGenerator<Uint8Array> {
  let skip = offset
  for await (const chunk of chunks) {
    if (skip >= chunk.length) {
      skip -= chunk.length
      continue
    }
    yield skip === 0 ? chunk : chunk.subarray(skip)
    skip = 0
  }
}
