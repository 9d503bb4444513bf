/**
 * Rotates conmon's log, which conmon cannot do itself. When conmon is asked to reopen its log, or
 * reaches its own size limit, it opens `log.tmp` and renames that over `log`. The old file survives
 * because we have created a hard link to it:
 *
 * ```
 *   log        the file that conmon writes
 *   logs/<n>   hard links to all its files, oldest first; a skipped number marks a possible gap
 *   log.tmp    an empty file that conmon will open next
 *   logs/next  a hard link to that file, which preserves it before conmon writes to it
 * ```
 *
 * Every intermediate state is valid, so the daemon may be killed at any point. Links are created
 * and numbered synchronously, so readers see them in order. Source: conmon 2.1 `src/ctr_logging.c`
 * and `src/ctrl.c`.
 */
import {
  createReadStream,
  createWriteStream,
  existsSync,
  linkSync,
  mkdirSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
  type Stats,
} from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { hasErrno } from '../../base/errors.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { findLineStart, statIfExists } from './log-file.ts'
import type { LogLimits } from './log-limits.ts'

/** The message on conmon's `ctl` pipe that makes it reopen its log. */
const REOPEN = '2 0 0\n'

/** Minimum time that conmon needs to fill and replace a log file. */
const FILL_MS_MIN = 10

/**
 * Files are never rotated at exactly their size limit, so the total size of the rotated files may
 * be above or below its limit by this fraction of one file.
 */
const TOLERANCE = 0.25

interface NumberedFile {
  readonly number: number
  readonly path: string
}

/** The numbered files of a log, oldest first. */
export function numberedFiles({ logDirectory }: TaskFiles): NumberedFile[] {
  try {
    return readdirSync(logDirectory)
      .filter((name) => /^\d+$/.test(name))
      .map((name) => ({ number: Number(name), path: join(logDirectory, name) }))
      .toSorted((a, b) => a.number - b.number)
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return []
    throw error
  }
}

/** The path of the link to conmon's next file. */
export function nextFilePath({ logDirectory }: TaskFiles): string {
  return join(logDirectory, 'next')
}

/** The rotation of one task's log. */
export class ConmonRotation {
  readonly #files: TaskFiles
  readonly #limits: LogLimits
  readonly #beforeDelete: () => void
  /** The inode of the current file when it was last numbered. */
  #inode: number | undefined
  #isReopenPending = false
  /** The oldest file, if only part of it must be deleted to bring the log within its limit. */
  #fileToTrim: { readonly path: string; readonly excessBytes: number } | undefined

  constructor(files: TaskFiles, limits: LogLimits, beforeDelete: () => void) {
    this.#files = files
    this.#limits = limits
    this.#beforeDelete = beforeDelete
  }

  /** Rotates if necessary. Returns true if the next step should run right after the next write. */
  step(): boolean {
    const current = statIfExists(this.#files.log)
    if (current === undefined) return false
    const isNew = current.ino !== this.#inode
    if (isNew) {
      this.#isReopenPending = false
      this.#numberNewFiles()
      this.#prepareNextFile()
      // Check again, because conmon may have replaced its file just before the next one was ready.
      this.#numberNewFiles()
      this.#inode = current.ino
    }
    if (current.size >= this.#limits.fileBytes && !this.#isReopenPending) this.#requestReopen()
    if (isNew) this.#deleteOldest()
    return isNew || this.#isReopenPending
  }

  /**
   * Deletes the oldest lines of an oversized file. May overlap with `step`, but not with itself.
   */
  async trim(): Promise<void> {
    if (this.#fileToTrim === undefined) return
    const { path, excessBytes } = this.#fileToTrim
    this.#fileToTrim = undefined
    const copy = join(this.#files.logDirectory, 'copy')
    try {
      const start = await findLineStart(path, excessBytes)
      if (start === 0) return
      await pipeline(createReadStream(path, { start }), createWriteStream(copy, { mode: 0o600 }))
      if (!existsSync(path)) return
      renameSync(copy, path)
      // A concurrent `step` may have measured the file before it was trimmed.
      this.#deleteOldest()
    } catch (error) {
      // A concurrent `step` has deleted the whole file.
      if (!hasErrno(error, 'ENOENT')) throw error
    } finally {
      await rm(copy, { force: true })
    }
  }

  /** Brings the log within its limits after conmon has stopped writing. */
  async finish(): Promise<void> {
    const { log, logDirectory } = this.#files
    const current = statIfExists(log)
    if (current === undefined) return
    const isFull = current.size >= this.#limits.fileBytes
    if (!isFull && !existsSync(logDirectory)) return
    this.#numberNewFiles()
    if (isFull) {
      this.#prepareNextFile()
      renameSync(this.#temporaryPath, log)
      this.#numberNewFiles()
    }
    rmSync(this.#temporaryPath, { force: true })
    rmSync(nextFilePath(this.#files), { force: true })
    this.#deleteOldest()
    await this.trim()
  }

  get #temporaryPath(): string {
    return `${this.#files.log}.tmp`
  }

  #numberNewFiles(): void {
    const { log, logDirectory } = this.#files
    if (!existsSync(logDirectory)) mkdirSync(logDirectory, { mode: 0o700 })
    // Create this link before checking the next file, because conmon can switch files at any
    // moment.
    const currentPath = join(logDirectory, 'current')
    rmSync(currentPath, { force: true })
    linkSync(log, currentPath)
    const nextPath = nextFilePath(this.#files)
    const next = statIfExists(nextPath)
    if (next !== undefined && next.ino !== statIfExists(this.#temporaryPath)?.ino) {
      this.#numberOrDelete(nextPath, { wasPrepared: true })
    }
    this.#numberOrDelete(currentPath, { wasPrepared: false })
  }

  /**
   * Renames a link to the next number. Deletes the link instead if its file already has a number,
   * or is empty and no longer in use.
   */
  #numberOrDelete(path: string, { wasPrepared }: { readonly wasPrepared: boolean }): void {
    const file = statSync(path)
    const newest = numberedFiles(this.#files)
      .slice(-2)
      .map((entry) => ({ number: entry.number, stats: statSync(entry.path) }))
    const isUnused = file.size === 0 && file.ino !== statSync(this.#files.log).ino
    if (newest.some(({ stats }) => stats.ino === file.ino) || (isUnused && isEmpty(path))) {
      rmSync(path)
      return
    }
    const last = newest.at(-1)
    const step = !wasPrepared && last !== undefined && mayHaveGap(last.stats, file) ? 2 : 1
    renameSync(path, join(this.#files.logDirectory, String((last?.number ?? 0) + step)))
  }

  #prepareNextFile(): void {
    const nextPath = nextFilePath(this.#files)
    if (existsSync(nextPath)) return
    writeFileSync(nextPath, '', { mode: 0o600 })
    try {
      linkSync(nextPath, this.#temporaryPath)
    } catch (error) {
      rmSync(nextPath)
      // conmon is replacing its file right now.
      if (!hasErrno(error, 'EEXIST')) throw error
    }
  }

  #requestReopen(): void {
    if (this.#files.sendToConmon(REOPEN)) this.#isReopenPending = true
  }

  /**
   * Deletes the oldest rotated files until the log is within its limit. The limit is applied to
   * bytes rather than to the number of files, because a fast writer overshoots the file size limit.
   */
  #deleteOldest(): void {
    this.#fileToTrim = undefined
    this.#beforeDelete()
    const { fileBytes, rotatedBytes } = this.#limits
    const toleranceBytes = fileBytes * TOLERANCE
    const rotated = numberedFiles(this.#files)
      .slice(0, -1)
      .map(({ path }) => ({ path, size: statSync(path).size }))
    let excessBytes = rotated.reduce((sum, { size }) => sum + size, 0) - rotatedBytes
    for (const { path, size } of rotated) {
      if (excessBytes <= toleranceBytes) return
      if (size <= excessBytes + toleranceBytes) rmSync(path)
      else this.#fileToTrim = { path, excessBytes }
      excessBytes -= size
    }
  }
}

/**
 * Checks the size again once the file is known to have been replaced, because conmon may have
 * written to it since the first check.
 */
function isEmpty(path: string): boolean {
  return statSync(path).size === 0
}

/** Whether conmon had time to write and replace another file between these two. */
function mayHaveGap(previous: Stats, file: Stats): boolean {
  return file.birthtimeMs - previous.mtimeMs > FILL_MS_MIN
}
