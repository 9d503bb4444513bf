/**
 * The segment files of the file log, and the spare file that becomes the next segment. A segment is
 * zero-filled to its full size before use, so a durable write changes neither the file size nor the
 * block list and costs a single flush. It is opened with `O_DSYNC`, so the write and the flush take
 * one trip through the thread pool.
 *
 * The spare is renamed to a segment name only once its header and first record are durable. A file
 * that has a segment name but lacks these is therefore damaged, while a zero-filled spare can be
 * ignored.
 */
import { constants, write as writeFile } from 'node:fs'
import { open, readdir, rename, rm, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { assert } from '../base/assert.ts'
import { syncPath } from '../base/durable-file.ts'

/** Size of each write that zero-fills a new segment. Small enough not to delay log writes. */
const ZERO_FILL_BYTES = 512 * 1024
const NAME_DIGITS = 16
const SUFFIX = '.segment'
const SPARE_NAME = 'spare'

/** A segment that is open for writing. */
export class Segment {
  readonly number: number
  readonly salt: number
  readonly #file: FileHandle
  /** Offset of the next record. */
  end: number

  constructor(file: FileHandle, tail: { number: number; salt: number; end: number }) {
    this.#file = file
    this.number = tail.number
    this.salt = tail.salt
    this.end = tail.end
  }

  /** Appends `bytes`; resolves when they are durable. */
  async write(bytes: Buffer): Promise<void> {
    await writeFully(this.#file, bytes, this.end)
    this.end += bytes.length
  }

  close(): Promise<void> {
    return this.#file.close()
  }
}

/** The files of one log. */
export class SegmentDirectory {
  readonly #location: string
  readonly #segmentBytes: number
  #spare: Promise<void> | undefined

  constructor(location: string, segmentBytes: number) {
    this.#location = location
    this.#segmentBytes = segmentBytes
  }

  /** Returns the numbers of the existing segments, in ascending order. */
  async numbers(): Promise<readonly number[]> {
    const names = (await readdir(this.#location)).filter((name) => name.endsWith(SUFFIX))
    return names.map((name) => Number.parseInt(name, 16)).toSorted((a, b) => a - b)
  }

  /** Reads an entire segment. */
  async contents(number: number): Promise<Buffer> {
    await using file = await open(this.#path(number), 'r')
    return await file.readFile()
  }

  /** Reads part of a segment. */
  async read(number: number, offset: number, length: number): Promise<Buffer> {
    await using file = await open(this.#path(number), 'r')
    const buffer = Buffer.alloc(length)
    const { bytesRead } = await file.read(buffer, 0, length, offset)
    return buffer.subarray(0, bytesRead)
  }

  /**
   * Opens a segment for writing at `end`. Its contents may exist only in the page cache, so they
   * are synced before anything relies on them. If `truncate` is set, the file is truncated at
   * `end`.
   */
  async resume(
    number: number,
    tail: { readonly salt: number; readonly end: number; readonly truncate: boolean },
  ): Promise<Segment> {
    const file = await open(this.#path(number), constants.O_RDWR | constants.O_DSYNC)
    try {
      if (tail.truncate) await file.truncate(tail.end)
      await file.sync()
    } catch (error) {
      await file.close()
      throw error
    }
    return new Segment(file, { ...tail, number })
  }

  /**
   * Creates a segment that starts with `header`. Resolves once its contents and name are durable.
   */
  async create(number: number, salt: number, header: Buffer): Promise<Segment> {
    await this.#takeSpare()
    const spare = join(this.#location, SPARE_NAME)
    const file = await open(spare, constants.O_RDWR | constants.O_DSYNC)
    try {
      await writeFully(file, header, 0)
      await rename(spare, this.#path(number))
      await syncPath(this.#location)
    } catch (error) {
      await file.close()
      throw error
    }
    return new Segment(file, { number, salt, end: header.length })
  }

  /**
   * Starts preparing the spare, unless one exists. A failure is reported when the spare is needed.
   */
  prepareSpare(): void {
    if (this.#spare !== undefined) return
    this.#spare = this.#makeSpare()
    this.#spare.catch(() => {}) // `create` retries and reports any failure.
  }

  /** Deletes segments, oldest first, so that the remaining ones are always the newest. */
  async remove(numbers: readonly number[]): Promise<void> {
    for (const number of numbers) await rm(this.#path(number))
  }

  /** Waits for the spare that is being prepared, if any. */
  async close(): Promise<void> {
    await Promise.allSettled([this.#spare])
    this.#spare = undefined
  }

  async #takeSpare(): Promise<void> {
    const [prepared] = await Promise.allSettled([this.#spare])
    const isReady = this.#spare !== undefined && prepared.status === 'fulfilled'
    this.#spare = undefined
    if (!isReady) await this.#makeSpare()
  }

  async #makeSpare(): Promise<void> {
    const { O_RDWR, O_CREAT, O_TRUNC } = constants
    await using file = await open(join(this.#location, SPARE_NAME), O_RDWR | O_CREAT | O_TRUNC)
    const zeros = Buffer.alloc(Math.min(ZERO_FILL_BYTES, this.#segmentBytes))
    for (let offset = 0; offset < this.#segmentBytes; offset += zeros.length) {
      const length = Math.min(zeros.length, this.#segmentBytes - offset)
      await writeFully(file, zeros.subarray(0, length), offset)
      await file.datasync()
    }
    await file.sync()
  }

  #path(number: number): string {
    return join(this.#location, number.toString(16).padStart(NAME_DIGITS, '0') + SUFFIX)
  }
}

/**
 * Calls `pwrite` until everything is written. It uses the callback API, which costs half as much as
 * the promise API of a file handle.
 */
function writeFully(file: FileHandle, bytes: Buffer, position: number): Promise<void> {
  return new Promise((resolve, reject) => {
    const writeFrom = (done: number): void => {
      writeFile(file.fd, bytes, done, bytes.length - done, position + done, (error, written) => {
        if (error !== null) reject(error)
        else if (done + written >= bytes.length) resolve()
        else {
          assert(written > 0, 'a successful write must write at least one byte')
          writeFrom(done + written)
        }
      })
    }
    writeFrom(0)
  })
}
