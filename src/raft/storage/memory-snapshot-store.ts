/** In-memory snapshots for tests and simulations. They are kept across `close` and `open`. */
import { RaftError } from '../base/errors.ts'
import type { SnapshotMetadata } from '../core/log/entry.ts'
import type {
  PartialSink,
  SnapshotIdentity,
  SnapshotPin,
  SnapshotSink,
  SnapshotStore,
  StoredSnapshot,
} from './interfaces.ts'
import {
  SnapshotPins,
  computeDigest,
  isSameSnapshot,
  newestFirst,
  snapshotMismatch,
  skipBytes,
} from './snapshot-generations.ts'

interface MemorySnapshot {
  readonly id: string
  readonly stored: StoredSnapshot
  readonly chunks: readonly Uint8Array[]
}

interface PartialSnapshot {
  readonly identity: SnapshotIdentity
  readonly chunks: Uint8Array[]
}

/** An in-memory `SnapshotStore`. */
export class MemorySnapshotStore implements SnapshotStore {
  #snapshots: readonly MemorySnapshot[] = []
  #serial = 0
  readonly #pins = new SnapshotPins()
  #partial: PartialSnapshot | undefined
  /** Whether a sink is writing to `#partial`. */
  #receiving = false

  async open(): Promise<void> {
    this.#receiving = false // Any earlier writer belonged to the previous process.
  }

  async create(metadata: SnapshotMetadata, membership: Uint8Array): Promise<SnapshotSink> {
    const chunks: Uint8Array[] = []
    let cancelled = false
    return {
      write: async (chunk) => {
        chunks.push(new Uint8Array(chunk))
      },
      commit: async () => {
        if (cancelled) throw new RaftError('ABORTED', 'the snapshot was cancelled')
        const sizeBytes = totalBytes(chunks)
        return this.#store(
          { metadata, membership, sizeBytes, digest: computeDigest(chunks) },
          chunks,
        )
      },
      cancel: async () => {
        cancelled = true
      },
    }
  }

  async resume(identity: SnapshotIdentity): Promise<PartialSink> {
    if (this.#receiving) {
      throw new RaftError('FAILED_PRECONDITION', 'another snapshot is being received')
    }
    this.#receiving = true
    const existing = this.#partial
    const isSame = existing !== undefined && isSameSnapshot(existing.identity, identity)
    const partial = isSame ? existing : { identity, chunks: [] }
    this.#partial = partial
    return this.#createSink(partial)
  }

  async list(): Promise<readonly StoredSnapshot[]> {
    return this.#snapshots.map(({ stored }) => stored)
  }

  pin(id: string): SnapshotPin {
    this.#find(id)
    this.#pins.add(id)
    let isHeld = true
    return {
      release: async () => {
        if (!isHeld) return
        isHeld = false
        if (this.#pins.remove(id)) this.#deleteOldSnapshots()
      },
    }
  }

  async *read(id: string, offset = 0): AsyncGenerator<Uint8Array> {
    const pin = this.pin(id)
    try {
      yield* skipBytes(this.#find(id).chunks, offset)
    } finally {
      await pin.release()
    }
  }

  async close(): Promise<void> {}

  #find(id: string): MemorySnapshot {
    const snapshot = this.#snapshots.find((each) => each.id === id)
    if (snapshot !== undefined) return snapshot
    throw new RaftError('NOT_FOUND', `snapshot ${id} does not exist`)
  }

  #createSink({ identity, chunks }: PartialSnapshot): PartialSink {
    let status: 'open' | 'ended' = 'open'
    const checkOpen = (): void => {
      if (status !== 'open') throw new RaftError('ABORTED', 'the snapshot transfer was suspended')
    }
    const end = (): void => {
      status = 'ended'
      this.#receiving = false
    }
    return {
      get offset() {
        return totalBytes(chunks)
      },
      write: async (chunk) => {
        checkOpen()
        chunks.push(new Uint8Array(chunk))
      },
      commit: async () => {
        checkOpen()
        end()
        this.#partial = undefined
        const isComplete = totalBytes(chunks) === identity.sizeBytes
        if (!isComplete || computeDigest(chunks) !== identity.digest)
          throw snapshotMismatch(identity)
        return this.#store(identity, chunks)
      },
      suspend: async () => {
        if (status !== 'open') return
        end()
        this.#deleteOldSnapshots()
      },
    }
  }

  #store(identity: SnapshotIdentity, chunks: readonly Uint8Array[]): StoredSnapshot {
    this.#serial += 1
    const { metadata, membership, sizeBytes, digest } = identity
    const id = `${metadata.term}-${metadata.index}-${this.#serial}`
    const stored = { id, metadata, membership, sizeBytes, digest }
    const all = [{ id, stored, chunks }, ...this.#snapshots]
    this.#snapshots = all.toSorted((a, b) => newestFirst(a.stored, b.stored))
    this.#deleteOldSnapshots()
    return stored
  }

  #deleteOldSnapshots(): void {
    const surplus = this.#pins.surplus(this.#snapshots)
    this.#snapshots = this.#snapshots.filter((snapshot) => !surplus.includes(snapshot))
    const newest = this.#snapshots[0]?.stored.metadata.index ?? 0
    const isStale = (this.#partial?.identity.metadata.index ?? 0) <= newest
    if (isStale && !this.#receiving) this.#partial = undefined
  }
}

function totalBytes(chunks: readonly Uint8Array[]): number {
  return chunks.reduce((sum, { length }) => sum + length, 0)
}
