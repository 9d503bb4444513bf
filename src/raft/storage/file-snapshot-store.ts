/**
 * Stores snapshots as files named `<term>-<index>-<serial>.snap` in one directory. A snapshot is
 * not visible until it is complete: write `….tmp`, fsync, rename, fsync the directory (as in
 * hashicorp/raft's `file_snapshot.go`). The store keeps the two newest snapshots, plus any that is
 * pinned or being read, so that a newer snapshot cannot interrupt a transfer (see `snapshot-race`).
 * It also keeps at most one partial snapshot (`partial-snapshot-file.ts`) until its transfer
 * completes, another transfer starts, or this member has a snapshot that is at least as new.
 */
import { createHash } from 'node:crypto'
import { mkdir, open, readdir, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { syncPath } from '../base/durable-file.ts'
import { RaftError, errorText, isRaftError } from '../base/errors.ts'
import { silentLogger, type Logger } from '../base/log.ts'
import { asStorageError } from '../base/storage-error.ts'
import type { SnapshotMetadata } from '../core/log/entry.ts'
import { FilePartialSink, FileSink } from './file-snapshot-sinks.ts'
import { MARKS_SUFFIX, PARTIAL_SUFFIX, PartialSnapshotFile } from './partial-snapshot-file.ts'
import type {
  PartialSink,
  SnapshotIdentity,
  SnapshotPin,
  SnapshotSink,
  SnapshotStore,
  StoredSnapshot,
} from './interfaces.ts'
import { encodeHeader, readContent, readHeaderAndFooter } from './snapshot-file.ts'
import { SnapshotPins, newestFirst, parseSerial } from './snapshot-generations.ts'

const SUFFIX = '.snap'
const UNFINISHED_SUFFIX = '.tmp'

/** Options for `FileSnapshotStore`. */
interface FileSnapshotStoreOptions {
  /** A directory used only for snapshots. It is created if it is missing. */
  readonly directory: string
  readonly log?: Logger
}

/** A `SnapshotStore` backed by files. */
export class FileSnapshotStore implements SnapshotStore {
  readonly #directory: string
  readonly #log: Logger
  #snapshots: readonly StoredSnapshot[] = []
  #serial = 0
  /** Snapshots that are pinned or being read are not deleted. */
  readonly #pins = new SnapshotPins()
  /** Name of the partial snapshot that is being written. */
  #receivingName: string | undefined
  /** The current or most recent sink of a partial snapshot. */
  #partial: PartialSink | undefined

  constructor({ directory, log = silentLogger }: FileSnapshotStoreOptions) {
    this.#directory = directory
    this.#log = log
  }

  async open(): Promise<void> {
    try {
      await mkdir(this.#directory, { recursive: true })
      const names = await readdir(this.#directory)
      for (const name of names.filter((each) => each.endsWith(UNFINISHED_SUFFIX))) {
        await rm(join(this.#directory, name))
      }
      await this.#load(names.filter((each) => each.endsWith(SUFFIX)))
      await this.#dropPartials((name) => parseIndex(name) <= this.#newestIndex)
    } catch (error) {
      throw asStorageError('snapshots', error)
    }
  }

  async #load(names: readonly string[]): Promise<void> {
    const found: StoredSnapshot[] = []
    for (const name of names) {
      const id = name.slice(0, -SUFFIX.length)
      this.#serial = Math.max(this.#serial, parseSerial(id) || 0)
      const stored = await this.#readMetadata(id)
      if (stored !== undefined) found.push(stored)
    }
    this.#snapshots = found.toSorted(newestFirst)
  }

  /**
   * Reads a snapshot's metadata. Returns `undefined` if the file is damaged, and the caller then
   * decides whether an older snapshot is sufficient.
   */
  async #readMetadata(id: string): Promise<StoredSnapshot | undefined> {
    const file = await open(this.#path(id), 'r')
    try {
      const frame = await readHeaderAndFooter(file, id)
      const { metadata, membership, sizeBytes } = frame
      const digest =
        frame.digest ?? (await computeStreamDigest(readContent(file, frame, { name: id })))
      return { id, metadata, membership, sizeBytes, digest }
    } catch (error) {
      if (!isRaftError(error, 'STORAGE_CORRUPT')) throw error
      this.#log.error({ snapshot: id, err: errorText(error) }, 'snapshot is damaged')
      return undefined
    } finally {
      await file.close()
    }
  }

  async create(metadata: SnapshotMetadata, membership: Uint8Array): Promise<SnapshotSink> {
    this.#serial += 1
    const id = `${metadata.term}-${metadata.index}-${this.#serial}`
    const unfinished = this.#path(id) + UNFINISHED_SUFFIX
    try {
      const file = await open(unfinished, 'wx')
      const sink = new FileSink(file, {
        publish: (sizeBytes, digest) =>
          this.#publish(unfinished, { id, metadata, membership, sizeBytes, digest }),
        discard: () => rm(unfinished, { force: true }),
      })
      await sink.begin(encodeHeader(metadata, membership))
      return sink
    } catch (error) {
      throw asStorageError(`snapshot ${id}`, error)
    }
  }

  async resume(identity: SnapshotIdentity): Promise<PartialSink> {
    if (this.#receivingName !== undefined) {
      throw new RaftError('FAILED_PRECONDITION', 'another snapshot is being received')
    }
    const { term, index } = identity.metadata
    const name = `${term}-${index}-${identity.digest}`
    this.#receivingName = name
    try {
      await this.#dropPartials((each) => each !== name)
      const path = join(this.#directory, name)
      const file = await PartialSnapshotFile.open(path, identity)
      const sink = new FilePartialSink(file, {
        publish: () => this.#publishPartial(path + PARTIAL_SUFFIX, identity),
        onRelease: () => this.#onPartialReleased(),
      })
      this.#partial = sink
      return sink
    } catch (error) {
      this.#receivingName = undefined
      throw asStorageError(`snapshot ${name}`, error)
    }
  }

  async list(): Promise<readonly StoredSnapshot[]> {
    return this.#snapshots
  }

  pin(id: string): SnapshotPin {
    if (!this.#snapshots.some((each) => each.id === id)) {
      throw new RaftError('NOT_FOUND', `snapshot ${id} does not exist`)
    }
    this.#pins.add(id)
    let isHeld = true
    return {
      release: async () => {
        if (!isHeld) return
        isHeld = false
        if (this.#pins.remove(id)) await this.#deleteOldSnapshots()
      },
    }
  }

  async *read(id: string, offset = 0): AsyncGenerator<Uint8Array> {
    const pin = this.pin(id)
    try {
      const file = await open(this.#path(id), 'r')
      try {
        yield* readContent(file, await readHeaderAndFooter(file, id), { name: id, offset })
      } finally {
        await file.close()
      }
    } finally {
      await pin.release()
    }
  }

  async close(): Promise<void> {
    await this.#partial?.suspend()
  }

  get #newestIndex(): number {
    return this.#snapshots[0]?.metadata.index ?? 0
  }

  async #publish(from: string, stored: StoredSnapshot): Promise<StoredSnapshot> {
    await rename(from, this.#path(stored.id))
    await syncPath(this.#directory)
    this.#snapshots = [stored, ...this.#snapshots].toSorted(newestFirst)
    await this.#deleteOldSnapshots()
    return stored
  }

  #publishPartial(from: string, identity: SnapshotIdentity): Promise<StoredSnapshot> {
    this.#serial += 1
    const { metadata, membership, sizeBytes, digest } = identity
    const id = `${metadata.term}-${metadata.index}-${this.#serial}`
    return this.#publish(from, { id, metadata, membership, sizeBytes, digest })
  }

  async #onPartialReleased(): Promise<void> {
    this.#receivingName = undefined
    await this.#dropPartials((name) => parseIndex(name) <= this.#newestIndex)
  }

  /** Deletes the partial snapshots that match `shouldDrop`, except the one being written. */
  async #dropPartials(shouldDrop: (name: string) => boolean): Promise<void> {
    for (const each of await readdir(this.#directory)) {
      const suffix = [PARTIAL_SUFFIX, MARKS_SUFFIX].find((candidate) => each.endsWith(candidate))
      if (suffix === undefined) continue
      const name = each.slice(0, -suffix.length)
      if (name === this.#receivingName || !shouldDrop(name)) continue
      await rm(join(this.#directory, each), { force: true })
    }
  }

  async #deleteOldSnapshots(): Promise<void> {
    const surplus = this.#pins.surplus(this.#snapshots)
    this.#snapshots = this.#snapshots.filter((each) => !surplus.includes(each))
    for (const { id } of surplus) await rm(this.#path(id), { force: true })
    await this.#dropPartials((name) => parseIndex(name) <= this.#newestIndex)
  }

  #path(id: string): string {
    return join(this.#directory, id + SUFFIX)
  }
}

/** Parses the log index from the name of a partial snapshot. Returns 0 for any other name. */
function parseIndex(name: string): number {
  return Number(name.split('-')[1]) || 0
}

async function computeStreamDigest(content: AsyncIterable<Uint8Array>): Promise<string> {
  const hash = createHash('sha256')
  for await (const chunk of content) hash.update(chunk)
  return hash.digest('hex')
}
