/**
 * The sh monitor's logs: one file of raw bytes per stream. The task holds the file open, so the
 * file cannot be replaced, and copying and then truncating it would lose whatever is written
 * between those two steps. Instead, the log's start offset moves forward (it is stored in
 * `logs/<stream>.start`), and the blocks before it are freed by punching a hole. Offsets never
 * change, so readers miss nothing.
 */
import { closeSync, fstatSync, readFileSync } from 'node:fs'
import { mkdir, rename, rm, truncate, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { runTool } from '../../host/run-command.ts'
import { hasErrno } from '../../base/errors.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { findLineStart, openIfExists, readChunk, statIfExists } from './log-file.ts'
import type { LogChunk, LogPass, LogReader } from './log-file.ts'
import { READER_LAG_BYTES_MAX, type LogLimits } from './log-limits.ts'

/** Freeing less than this is not worth a sync and a run of fallocate(1). */
const PUNCH_BYTES_MIN = 256 * 1024

/** The raw log file of one stream. */
export class RawLog {
  readonly path: string
  readonly #directory: string
  readonly #startPath: string

  constructor(files: TaskFiles, stream: 'stdout' | 'stderr') {
    this.path = files.rawLog(stream)
    this.#directory = files.logDirectory
    this.#startPath = join(files.logDirectory, `${stream}.start`)
  }

  get size(): number {
    return statIfExists(this.path)?.size ?? 0
  }

  /** The offset of the first byte that is kept. */
  get start(): number {
    try {
      const start = Number(readFileSync(this.#startPath, 'latin1'))
      return start <= this.size ? start : 0
    } catch (error) {
      if (hasErrno(error, 'ENOENT')) return 0
      throw error
    }
  }

  async setStart(offset: number, { flush }: { readonly flush: boolean }): Promise<void> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 })
    await writeFile(`${this.#startPath}.new`, String(offset), { flush })
    await rename(`${this.#startPath}.new`, this.#startPath)
  }

  async resetStart(): Promise<void> {
    await rm(this.#startPath, { force: true })
  }
}

/** Reads the raw log file of one stream. */
export class RawReader implements LogReader {
  readonly path: string
  #descriptor: number | undefined
  #position: number
  /** Bytes were skipped, and that has not been reported yet. */
  #hasGap = false

  constructor(log: RawLog, from: 'start' | 'end') {
    this.path = log.path
    this.#position = from === 'start' ? log.start : log.size
    this.openNewFiles()
  }

  get position(): number {
    return this.#position
  }

  /** Continues at `offset`, because the data that this reader needs next is about to be deleted. */
  skipTo(offset: number): void {
    this.#position = offset
    this.#hasGap = true
  }

  openNewFiles(): void {
    this.#descriptor ??= openIfExists(this.path)
  }

  read(): LogPass {
    this.openNewFiles()
    const descriptor = this.#descriptor
    const { size = 0, mtimeMs = 0 } = descriptor === undefined ? {} : fstatSync(descriptor)
    if (size < this.#position) this.skipTo(0)
    const chunks = this.#readTo(size, mtimeMs)
    if (descriptor === undefined) return { ranges: [], chunks }
    // The rotation may have moved this reader further in the meantime.
    const skipTo = (offset: number): void => {
      this.#position = Math.max(this.#position, offset)
    }
    const range = { start: this.#position, end: size, modifiedMs: mtimeMs, followsGap: false }
    return { ranges: [{ ...range, descriptor, skipTo }], chunks }
  }

  [Symbol.dispose](): void {
    if (this.#descriptor !== undefined) closeSync(this.#descriptor)
    this.#descriptor = undefined
  }

  async *#readTo(end: number, modifiedMs: number): AsyncGenerator<LogChunk> {
    while (this.#descriptor !== undefined && (this.#hasGap || this.#position < end)) {
      if (this.#hasGap) {
        this.#hasGap = false
        yield { type: 'gap' }
        continue
      }
      const start = this.#position
      const bytes = await readChunk(this.#descriptor, { start, end })
      // If `skipTo` was called during the read, discard these bytes: they may have been deleted.
      if (this.#position !== start) continue
      if (bytes.length === 0) return
      this.#position += bytes.length
      yield { type: 'bytes', bytes, modifiedMs }
    }
  }
}

/** Keeps the raw log file of one stream within its limits. Calls must not overlap. */
export class RawRotation {
  readonly #log: RawLog
  readonly #limits: LogLimits
  readonly #readers: () => readonly RawReader[]
  #start: number | undefined
  #freedBytes = 0

  constructor(log: RawLog, limits: LogLimits, readers: () => readonly RawReader[]) {
    this.#log = log
    this.#limits = limits
    this.#readers = readers
  }

  /**
   * Frees the oldest output if the log exceeds its limits.
   * @throws if the old output could not be freed, after truncating the whole file instead
   */
  async step(): Promise<void> {
    const log = this.#log
    const { size } = log
    if (size === 0) return
    this.#start ??= log.start
    // The task has truncated the file, as `echo >/dev/stdout` does.
    if (size < this.#start) await this.#reset()
    try {
      await this.#advance(this.#start, size)
    } catch (error) {
      // The disk is full, or the file system does not support holes.
      await truncate(log.path)
      for (const reader of this.#readers()) reader.skipTo(0)
      await this.#reset()
      throw error
    }
  }

  async #advance(oldStart: number, size: number): Promise<void> {
    const { fileBytes, rotatedBytes } = this.#limits
    let start = oldStart
    if (size - start > fileBytes + rotatedBytes) {
      start = await findLineStart(this.#log.path, size - rotatedBytes)
      // Flush before punching: after a power cut, a stale start offset would point into the hole.
      await this.#log.setStart(start, { flush: start - this.#freedBytes >= PUNCH_BYTES_MIN })
      this.#start = start
    }
    const readers = this.#readers()
    for (const reader of readers) {
      if (start - reader.position > READER_LAG_BYTES_MAX) reader.skipTo(start)
    }
    const unneededBytes = Math.min(start, ...readers.map((reader) => reader.position))
    if (unneededBytes - this.#freedBytes < PUNCH_BYTES_MIN) return
    await runTool(['fallocate', '--punch-hole', `--length=${unneededBytes}`, this.#log.path])
    this.#freedBytes = unneededBytes
  }

  async #reset(): Promise<void> {
    this.#start = 0
    this.#freedBytes = 0
    await this.#log.resetStart()
  }
}
