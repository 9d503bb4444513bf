/** File operations that the readers and the rotation of both log formats share. */
import { openSync, read, statSync, type Stats } from 'node:fs'
import { open } from 'node:fs/promises'
import { promisify } from 'node:util'
import { catching, ignoreErrno } from '../../base/errors.ts'

export const READ_BYTES = 64 * 1024
const readAsync = promisify(read)

export const NEWLINE = 10

/** A piece of a log, or a marker for missing output. */
export type LogChunk =
  | { readonly type: 'bytes'; readonly bytes: Buffer; readonly modifiedMs: number }
  | { readonly type: 'gap' }

/** The unread part of one of a log's files. */
export interface FileRange {
  readonly descriptor: number
  readonly start: number
  readonly end: number
  readonly modifiedMs: number
  /** Lines may be missing before this range. */
  readonly followsGap: boolean
  /** Makes the reader continue at `offset`, and drops the gap before this range. */
  readonly skipTo: (offset: number) => void
}

/** One read of a log. Its ranges may be searched and skipped until `chunks` is iterated. */
export interface LogPass {
  /** Oldest first. */
  readonly ranges: readonly FileRange[]
  readonly chunks: AsyncIterable<LogChunk>
}

/** Reads a growing log, continuing from the previous read. */
export interface LogReader extends Disposable {
  /** Opens the files that have appeared, so that they stay readable after they are deleted. */
  openNewFiles(): void
  /** Reads up to the log's size at the time of the call, however fast the task writes. */
  read(): LogPass
}

/** Returns a file's stats, or undefined if it does not exist. */
export function statIfExists(path: string): Stats | undefined {
  return statSync(path, { throwIfNoEntry: false })
}

/** Opens a file for reading. Returns undefined if it does not exist. */
export function openIfExists(path: string): number | undefined {
  return catching(() => openSync(path, 'r'), ignoreErrno('ENOENT'))
}

/** Reads the first bytes of a range. The result is empty if the file ends before the range. */
export async function readChunk(
  descriptor: number,
  { start, end }: { readonly start: number; readonly end: number },
): Promise<Buffer> {
  const buffer = Buffer.allocUnsafe(Math.min(READ_BYTES, end - start))
  const { bytesRead } = await readAsync(descriptor, buffer, 0, buffer.length, start)
  return buffer.subarray(0, bytesRead)
}

/**
 * Reads ranges without moving their reader.
 * @yields the chunks that the reader will yield for them
 */
export async function* peekRanges(ranges: readonly FileRange[]): AsyncGenerator<LogChunk> {
  for (const { descriptor, start, end, modifiedMs, followsGap } of ranges) {
    if (followsGap) yield { type: 'gap' }
    for (let position = start; position < end;) {
      const bytes = await readChunk(descriptor, { start: position, end })
      if (bytes.length === 0) break
      position += bytes.length
      yield { type: 'bytes', bytes, modifiedMs }
    }
  }
}

/**
 * Finds the start of the line that contains `offset`. Returns `offset` itself if the start is more
 * than `READ_BYTES` before it.
 */
export async function findLineStart(path: string, offset: number): Promise<number> {
  await using file = await open(path)
  const start = Math.max(0, offset - READ_BYTES)
  const index = (await readChunk(file.fd, { start, end: offset })).lastIndexOf(NEWLINE)
  return index < 0 && start > 0 ? offset : start + index + 1
}
