/**
 * Rotates conmon's log, which conmon cannot do itself. When it is asked to reopen its log, or
 * reaches its own size limit, it opens `log.tmp` and renames that over `log`. The old file survives
 * because we have given it a second name:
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
import { closeSync, constants, createReadStream, createWriteStream, existsSync } from 'node:fs'
import { linkSync, mkdirSync, openSync, readdirSync, renameSync, rmSync } from 'node:fs'
import { statSync, writeFileSync, writeSync } from 'node:fs'
import type { Stats } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { hasErrno } from '../../base/json-file.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { lineStart, statIfExists } from './log-file.ts'
import type { LogLimits } from './log-limits.ts'

/** The message on conmon's `ctl` pipe that makes it reopen its log. */
const REOPEN = '2 0 0\n'

/** conmon takes at least this long to fill and replace a file. */
const FILL_MS_MIN = 10

/**
 * Files are never exactly full, so rotated files may miss their limit by this fraction of a file.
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
  /** The oldest file, when only a part of it exceeds the limit. */
  #oversized: { readonly path: string; readonly excessBytes: number } | undefined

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
      // conmon may have replaced its file just before the next one was ready.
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
    if (this.#oversized === undefined) return
    const { path, excessBytes } = this.#oversized
    this.#oversized = undefined
    const copy = join(this.#files.logDirectory, 'copy')
    try {
      const start = await lineStart(path, excessBytes)
      if (start === 0) return
      await pipeline(createReadStream(path, { start }), createWriteStream(copy, { mode: 0o600 }))
      if (!existsSync(path)) return
      renameSync(copy, path)
      // A step may have measured the file before it was trimmed.
      this.#deleteOldest()
    } catch (error) {
      // A step has deleted the whole file.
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

  /** Numbers a link, or deletes it if its file already has a number or is finished and empty. */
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
    let descriptor
    try {
      const path = join(this.#files.directory, 'ctl')
      descriptor = openSync(path, constants.O_WRONLY | constants.O_NONBLOCK)
      writeSync(descriptor, REOPEN)
      this.#isReopenPending = true
    } catch (error) {
      // conmon has exited.
      if (!hasErrno(error, 'ENOENT', 'ENXIO', 'EPIPE')) throw error
    } finally {
      if (descriptor !== undefined) closeSync(descriptor)
    }
  }

  /** Counts bytes and not files, because a fast writer overshoots the size of a file. */
  #deleteOldest(): void {
    this.#oversized = undefined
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
      else this.#oversized = { path, excessBytes }
      excessBytes -= size
    }
  }
}

/** Checked again once a file is known to be replaced: conmon may have filled it meanwhile. */
function isEmpty(path: string): boolean {
  return statSync(path).size === 0
}

/** Whether conmon had time to write and replace another file between these two. */
function mayHaveGap(previous: Stats, file: Stats): boolean {
  return file.birthtimeMs - previous.mtimeMs > FILL_MS_MIN
}
