/**
 * A Raft log that keeps working on a full disk, so that the node can report its tasks, follow
 * those of other nodes and commit the removals that free space.
 *
 * Space is allocated beyond the end of LevelDB's write-ahead log, where no other program can take
 * it and LevelDB does not see it. When that runs out or LevelDB needs a new file, the write fails
 * as usual, and the log is reopened with space from the ballast.
 */
import { open, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { asStorageError, isDiskFullError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { lendBallast } from '../host/ballast.ts'
import { isDiskFull } from '../host/disk-space.ts'
import { preallocate } from '../host/files/preallocate.ts'
import { LevelLogStore, type AppendBatch, type LogContents } from '../raft/index.ts'

const RESERVED_BYTES = 1024 * 1024

/** The reserve is topped up whenever this much has been written. */
const TOP_UP_BYTES = 32 * 1024

/** The approximate size of a write without its entries. */
const WRITE_OVERHEAD_BYTES = 128

interface ReservedLogOptions {
  readonly location: string
  readonly dataDirectory: string
  readonly log: Logger
}

export class ReservedLogStore extends LevelLogStore {
  readonly #options: ReservedLogOptions
  #writtenBytes = 0

  constructor(options: ReservedLogOptions) {
    super(options)
    this.#options = options
  }

  override async open(): Promise<LogContents> {
    const { dataDirectory } = this.#options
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
    this.#writtenBytes += WRITE_OVERHEAD_BYTES
    for (const { data } of batch.entries) this.#writtenBytes += data.length
    if (this.#writtenBytes >= TOP_UP_BYTES) await this.#reserve()
  }

  /** A purge starts a new write-ahead log. */
  override async purge(): Promise<void> {
    await super.purge()
    await this.#reserve()
  }

  /** A failure is only logged, because the log works without its reserve. */
  async #reserve(): Promise<void> {
    this.#writtenBytes = 0
    const directory = join(this.#options.location, 'level')
    try {
      const [newest = ''] = (await readdir(directory))
        .filter((name) => name.endsWith('.log'))
        .toSorted((a, b) => Number.parseInt(b, 10) - Number.parseInt(a, 10))
      await using file = await open(join(directory, newest), 'r+')
      await preallocate(file, (await file.stat()).size + RESERVED_BYTES, { keepsSize: true })
    } catch (error) {
      this.#options.log.warn({ err: error }, 'cannot reserve space for the raft log')
    }
  }
}
