/** The sinks of `FileSnapshotStore`: one for a new snapshot and one for a resumable transfer. */
import { createHash } from 'node:crypto'
import type { FileHandle } from 'node:fs/promises'
import { crc32 } from 'node:zlib'
import { RaftError } from '../base/errors.ts'
import type { PartialSnapshotFile } from './partial-snapshot-file.ts'
import type { PartialSink, SnapshotSink, StoredSnapshot } from './interfaces.ts'
import { encodeFooter } from './snapshot-file.ts'
import { asStorageError } from '../base/storage-error.ts'

/** Callbacks that publish or discard the file. */
interface FileSinkActions {
  /** Renames the complete, synced file to its final name. */
  readonly publish: (sizeBytes: number, digest: string) => Promise<StoredSnapshot>
  readonly discard: () => Promise<void>
}

/** A snapshot being written. `file` is open until `commit` or `cancel`. */
export class FileSink implements SnapshotSink {
  readonly #file: FileHandle
  readonly #actions: FileSinkActions
  #sizeBytes = 0
  #checksum = 0
  readonly #hash = createHash('sha256')
  #finished = false

  constructor(file: FileHandle, actions: FileSinkActions) {
    this.#file = file
    this.#actions = actions
  }

  /** Writes the header. Removes the file if that fails. */
  async begin(header: Uint8Array): Promise<void> {
    try {
      await this.#file.writeFile(header)
    } catch (error) {
      await this.cancel()
      throw error
    }
  }

  async write(chunk: Uint8Array): Promise<void> {
    this.#checksum = crc32(chunk, this.#checksum)
    this.#hash.update(chunk)
    this.#sizeBytes += chunk.length
    await withStorageErrors(() => this.#file.writeFile(chunk))
  }

  async commit(): Promise<StoredSnapshot> {
    if (this.#finished) throw new RaftError('ABORTED', 'the snapshot was cancelled')
    return withStorageErrors(async () => {
      const digest = this.#hash.digest('hex')
      await this.#file.writeFile(encodeFooter(this.#sizeBytes, this.#checksum, digest))
      await this.#file.sync()
      this.#finished = true
      await this.#file.close()
      return this.#actions.publish(this.#sizeBytes, digest)
    })
  }

  async cancel(): Promise<void> {
    if (this.#finished) return
    this.#finished = true
    await this.#file.close()
    await this.#actions.discard()
  }
}

/** Callbacks from a partial snapshot to its store. */
interface FilePartialActions {
  /** Renames the complete, synced file to its final name. */
  readonly publish: () => Promise<StoredSnapshot>
  /** Called once the sink has stopped writing. */
  readonly onRelease: () => Promise<void>
}

/** A partial snapshot being written. `file` is open until `commit` or `suspend`. */
export class FilePartialSink implements PartialSink {
  readonly #file: PartialSnapshotFile
  readonly #actions: FilePartialActions
  #status: 'open' | 'ended' = 'open'

  constructor(file: PartialSnapshotFile, actions: FilePartialActions) {
    this.#file = file
    this.#actions = actions
  }

  get offset(): number {
    return this.#file.sizeBytes
  }

  async write(chunk: Uint8Array): Promise<void> {
    this.#checkOpen()
    await withStorageErrors(() => this.#file.write(chunk))
  }

  async commit(): Promise<StoredSnapshot> {
    this.#checkOpen()
    return withStorageErrors(async () => {
      await this.#file.finish()
      this.#status = 'ended'
      const stored = await this.#actions.publish()
      await this.#actions.onRelease()
      return stored
    })
  }

  async suspend(): Promise<void> {
    if (this.#status === 'ended') return
    this.#status = 'ended'
    await withStorageErrors(async () => {
      await this.#file.close()
      await this.#actions.onRelease()
    })
  }

  #checkOpen(): void {
    if (this.#status !== 'open')
      throw new RaftError('ABORTED', 'the snapshot transfer was suspended')
  }
}

async function withStorageErrors<T>(action: () => Promise<T>): Promise<T> {
  try {
    return await action()
  } catch (error) {
    throw asStorageError('snapshot', error)
  }
}
