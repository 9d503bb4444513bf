/** Reads the files of conmon's log (`conmon-rotation.ts`) as one stream of bytes. */
import { closeSync, fstatSync } from 'node:fs'
import type { TaskFiles } from '../shared/task-files.ts'
import { nextFilePath, numberedFiles } from './conmon-rotation.ts'
import { openIfExists, readChunk, statIfExists } from './log-file.ts'
import type { FileRange, LogChunk, LogPass, LogReader } from './log-file.ts'
import { READER_LAG_BYTES_MAX } from './log-limits.ts'

/**
 * Maximum number of deleted files that one reader holds open. Beyond that, the reader skips the
 * oldest files.
 */
const DELETED_FILES_MAX = 256

/**
 * This many of the newest files may not be numbered yet. They stay open so that they can be
 * recognised later.
 */
const UNNUMBERED_FILES_MAX = 2

interface OpenFile {
  readonly descriptor: number
  readonly inode: number
  position: number
  /** Lines may be missing before this file, and that has not been reported yet. */
  followsGap: boolean
}

/** Reads from the oldest file onwards. */
export class ConmonReader implements LogReader {
  readonly #files: TaskFiles
  /** The open files, oldest first. */
  readonly #openFiles = new Set<OpenFile>()
  #currentFile: OpenFile | undefined
  #lastNumber: number | undefined
  /**
   * The files that existed at the first read. They are never skipped, because the log's size limit
   * already bounds their total size.
   */
  #initialFiles: ReadonlySet<OpenFile> | undefined

  constructor(files: TaskFiles) {
    this.#files = files
  }

  openNewFiles(): void {
    for (const { number, path } of numberedFiles(this.#files)) {
      const expected = (this.#lastNumber ?? number - 1) + 1
      if (number < expected) continue
      const file = this.#add(openIfExists(path))
      if (file === undefined) continue
      if (number > expected) file.followsGap = true
      this.#lastNumber = number
    }
    // Open the current file before checking the next one, because conmon can switch files at any
    // moment.
    const current = openIfExists(this.#files.log)
    const nextPath = nextFilePath(this.#files)
    if ((statIfExists(nextPath)?.size ?? 0) > 0) this.#add(openIfExists(nextPath))
    this.#add(current)
    this.#limitLag()
  }

  read(): LogPass {
    this.openNewFiles()
    this.#initialFiles ??= new Set(this.#openFiles)
    const ends = [...this.#openFiles].map(
      (file) => [file, fstatSync(file.descriptor).size] as const,
    )
    const ranges = ends.map(([file, end]) => unreadRange(file, end))
    return { ranges, chunks: this.#readTo(new Map(ends)) }
  }

  [Symbol.dispose](): void {
    for (const file of this.#openFiles) this.#close(file)
  }

  async *#readTo(ends: ReadonlyMap<OpenFile, number>): AsyncGenerator<LogChunk> {
    let remaining = ends.size
    for (const [file, end] of ends) {
      remaining -= 1
      if (!this.#openFiles.has(file)) {
        // The file was skipped. Report the gap here, unless a later file in this read will report
        // it.
        if (remaining === 0) yield { type: 'gap' }
        continue
      }
      this.#currentFile = file
      yield* readFile(file, end)
      if (remaining >= UNNUMBERED_FILES_MAX) this.#close(file)
    }
  }

  #add(descriptor: number | undefined): OpenFile | undefined {
    if (descriptor === undefined) return undefined
    const { ino: inode } = fstatSync(descriptor)
    const existing = [...this.#openFiles].findLast((file) => file.inode === inode)
    if (existing !== undefined) closeSync(descriptor)
    const file = existing ?? { descriptor, inode, position: 0, followsGap: false }
    this.#openFiles.add(file)
    return file
  }

  /** Skips the oldest unread files when too many deleted ones are held open. */
  #limitLag(): void {
    let deletedFiles = 0
    let deletedBytes = 0
    let successor: OpenFile | undefined
    for (const file of [...this.#openFiles].toReversed()) {
      if (this.#initialFiles?.has(file) === true) return
      const { nlink, size } = fstatSync(file.descriptor)
      const isHeld = nlink === 0 && file.position < size && file !== this.#currentFile
      if (isHeld) {
        deletedFiles += 1
        deletedBytes += size
      }
      const isOverLimit = deletedFiles > DELETED_FILES_MAX || deletedBytes > READER_LAG_BYTES_MAX
      if (isHeld && isOverLimit && successor !== undefined) {
        successor.followsGap = true
        this.#close(file)
      } else successor = file
    }
  }

  #close(file: OpenFile): void {
    closeSync(file.descriptor)
    this.#openFiles.delete(file)
  }
}

function unreadRange(file: OpenFile, end: number): FileRange {
  const { descriptor, position: start, followsGap } = file
  const skipTo = (offset: number): void => {
    file.position = offset
    file.followsGap = false
  }
  return { descriptor, start, end, modifiedMs: 0, followsGap, skipTo }
}

async function* readFile(file: OpenFile, end: number): AsyncGenerator<LogChunk> {
  if (file.followsGap) {
    file.followsGap = false
    yield { type: 'gap' }
  }
  // The file was truncated, for example to free disk space.
  if (end < file.position) file.position = 0
  while (file.position < end) {
    const bytes = await readChunk(file.descriptor, { start: file.position, end })
    if (bytes.length === 0) return
    file.position += bytes.length
    yield { type: 'bytes', bytes, modifiedMs: 0 }
  }
}
