/** The storage interfaces on top of a `SimDisk`, as seen by one process. */
import { assert } from '../../../base/assert.ts'
import { RaftError } from '../../../base/errors.ts'
import type { Entry, HardState, Index, SnapshotMetadata } from '../../../core/log/entry.ts'
import type {
  AppendBatch,
  LogContents,
  LogStore,
  PartialSink,
  SnapshotIdentity,
  SnapshotPin,
  SnapshotSink,
  SnapshotStore,
  StoredSnapshot,
} from '../../../storage/interfaces.ts'
import {
  computeDigest,
  snapshotMismatch,
  skipBytes,
} from '../../../storage/snapshot-generations.ts'
import type { DiskSnapshot, SimDisk } from './sim-disk.ts'
import type { Host } from '../event.ts'

/** The `LogStore` of one process. */
export class SimLogStore implements LogStore {
  readonly #disk: SimDisk
  readonly #host: Host

  constructor(disk: SimDisk, host: Host) {
    this.#disk = disk
    this.#host = host
  }

  async open(): Promise<LogContents> {
    const { hardState, base, lastIndex, tornEntries } = this.#disk
    return { hardState, base, lastIndex, tornEntries }
  }

  async read(low: Index, high: Index): Promise<readonly Entry[]> {
    const { base, entries, lastIndex } = this.#disk
    if (low >= high) return []
    assert(low > base.index && high <= lastIndex + 1, `invalid range [${low}, ${high})`)
    return entries.slice(low - base.index - 1, high - base.index - 1)
  }

  append(batch: AppendBatch): Promise<void> {
    return this.#disk.append(this.#host, batch)
  }

  compact(base: LogContents['base']): Promise<void> {
    return this.#disk.compact(this.#host, base)
  }

  reset(base: LogContents['base'], hardState: HardState): Promise<void> {
    return this.#disk.reset(this.#host, base, hardState)
  }

  async close(): Promise<void> {}
}

/** The `SnapshotStore` of one process. */
export class SimSnapshotStore implements SnapshotStore {
  readonly #disk: SimDisk
  readonly #host: Host
  #receiving = false

  constructor(disk: SimDisk, host: Host) {
    this.#disk = disk
    this.#host = host
  }

  async open(): Promise<void> {}

  async create(metadata: SnapshotMetadata, membership: Uint8Array): Promise<SnapshotSink> {
    const chunks: Uint8Array[] = []
    let cancelled = false
    return {
      write: async (chunk) => {
        chunks.push(new Uint8Array(chunk))
      },
      commit: async () => {
        if (cancelled) throw new RaftError('ABORTED', 'the snapshot was cancelled')
        const sizeBytes = chunks.reduce((sum, { length }) => sum + length, 0)
        const identity = { metadata, membership, sizeBytes, digest: computeDigest(chunks) }
        return this.#disk.storeSnapshot(this.#host, identity, chunks)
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
    const disk = this.#disk
    const chunks = disk.resumePartial(identity)
    const end = (): void => {
      this.#receiving = false
    }
    return {
      get offset() {
        return chunks.reduce((sum, { length }) => sum + length, 0)
      },
      write: async (chunk) => {
        chunks.push(new Uint8Array(chunk))
      },
      commit: async () => {
        disk.dropPartial()
        end()
        if (computeDigest(chunks) !== identity.digest) throw snapshotMismatch(identity)
        return disk.storeSnapshot(this.#host, identity, chunks)
      },
      suspend: async () => end(),
    }
  }

  async list(): Promise<readonly StoredSnapshot[]> {
    return this.#disk.snapshots.map(({ stored }) => stored)
  }

  pin(id: string): SnapshotPin {
    this.#find(id)
    return this.#disk.pin(id)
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

  #find(id: string): DiskSnapshot {
    const snapshot = this.#disk.snapshots.find(({ stored }) => stored.id === id)
    if (snapshot !== undefined) return snapshot
    throw new RaftError('NOT_FOUND', `snapshot ${id} does not exist`)
  }
}
