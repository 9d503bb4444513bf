/**
 * A Raft log that keeps working on a full disk, so that the node can report its tasks, follow
 * those of other nodes and commit the removals that free space.
 *
 * LevelDB's write-ahead log is extended with allocated zeros, which no other program can take. When
 * they run out or LevelDB needs a new file, the write fails as usual, and the log is reopened with
 * space from the ballast.
 *
 * This also makes syncs cheaper, because a write within the file's size rarely changes its inode.
 * LevelDB writes at its own position, and skips zeros when it recovers (`db/log_reader.cc`).
 */
import { open, readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { asStorageError, isDiskFullError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { lendBallast } from '../host/ballast.ts'
import { FREE_BYTES_MIN, freeBytes, isDiskFull } from '../host/disk-space.ts'
import { preallocate } from '../host/files/preallocate.ts'
import { LevelLogStore, type AppendBatch, type LogContents } from '../raft/index.ts'

const RESERVED_BYTES = 1024 * 1024

/** The reserve is checked after this many writes or bytes. LevelDB may have a new file by then. */
const CHECK_WRITES = 64
const CHECK_BYTES = 256 * 1024
/** A burst extends the file for this many further checks, since each extension delays a write. */
const BURST_CHECKS = 4

/** Generous estimates of the size of a write without its entries, and of an entry without data. */
const WRITE_OVERHEAD_BYTES = 128
const ENTRY_OVERHEAD_BYTES = 16

interface WriteAheadLog {
  readonly name: string
  /** An estimate of LevelDB's position in the file at the last check. */
  usedBytes: number
  sizeBytes: number
}

interface ReservedLogOptions {
  readonly location: string
  readonly dataDirectory: string
  readonly log: Logger
}

export class ReservedLogStore extends LevelLogStore {
  readonly #options: ReservedLogOptions
  /** Written since the last check. */
  #writes = 0
  #writtenBytes = 0
  #current: WriteAheadLog | undefined

  constructor(options: ReservedLogOptions) {
    super(options)
    this.#options = options
  }

  override async open(): Promise<LogContents> {
    const { dataDirectory } = this.#options
    this.#current = undefined
    this.#writtenBytes = 0
    try {
      if (!isDiskFull(dataDirectory)) {
        const contents = await super.open()
        await this.#reserve()
        return contents
      }
    } catch (error) {
      if (!isDiskFullError(error)) throw error
    }
    return await lendBallast(dataDirectory, Infinity, () => this.#openOnFullDisk())
  }

  async #openOnFullDisk(): Promise<LogContents> {
    const contents = await super.open()
    try {
      await this.settle()
      await this.#reserve()
      // LevelDB only reports a failed merge at the next write.
      await super.append({ entries: [] })
      return contents
    } catch (error) {
      await this.close()
      throw asStorageError('raft log', error)
    }
  }

  override async append(batch: AppendBatch): Promise<void> {
    await super.append(batch)
    this.#writes += 1
    this.#writtenBytes += WRITE_OVERHEAD_BYTES
    for (const { data } of batch.entries) this.#writtenBytes += ENTRY_OVERHEAD_BYTES + data.length
    if (this.#writes >= CHECK_WRITES || this.#writtenBytes >= CHECK_BYTES) await this.#reserve()
  }

  /** A purge starts a new write-ahead log. */
  override async purge(): Promise<void> {
    await super.purge()
    await this.#reserve()
  }

  /** A failure is only logged, because the log works without its reserve. */
  async #reserve(): Promise<void> {
    if (this.#current !== undefined) this.#current.usedBytes += this.#writtenBytes
    const aheadBytes = BURST_CHECKS * Math.min(this.#writtenBytes, CHECK_BYTES)
    this.#writes = 0
    this.#writtenBytes = 0
    const directory = join(this.#options.location, 'level')
    try {
      const [name = ''] = (await readdir(directory))
        .filter((each) => each.endsWith('.log'))
        .toSorted((a, b) => Number.parseInt(b, 10) - Number.parseInt(a, 10))
      const path = join(directory, name)
      if (this.#current?.name !== name) {
        const { size } = await stat(path)
        this.#current = { name, usedBytes: size, sizeBytes: size }
      }
      const current = this.#current
      if (current.sizeBytes - current.usedBytes >= RESERVED_BYTES + CHECK_BYTES) return
      const sizeBytes = current.usedBytes + RESERVED_BYTES + 2 * CHECK_BYTES
      await using file = await open(path, 'r+')
      // An attempt that fails takes all the free space for a moment, so other writes fail with it.
      const hasRoom = aheadBytes > 0 && (await freeBytes(directory)) > FREE_BYTES_MIN
      const wantedBytes = sizeBytes + (hasRoom ? aheadBytes : 0)
      if (await preallocate(file, wantedBytes)) current.sizeBytes = wantedBytes
    } catch (error) {
      this.#options.log.warn({ err: error }, 'cannot reserve space for the raft log')
    }
  }
}
