/** File operations that the readers and the rotation of both log formats share. */
import { openSync, read, statSync, type Stats } from 'node:fs'
import { open } from 'node:fs/promises'
import { promisify } from 'node:util'
import { hasErrno } from '../../base/errors.ts'

const READ_BYTES = 64 * 1024
const readAsync = promisify(read)

export const NEWLINE = 10

/** A piece of a log, or a marker for missing output. */
export type LogChunk =
  | { readonly type: 'bytes'; readonly bytes: Buffer; readonly modifiedMs: number }
  | { readonly type: 'gap' }

/** Reads a growing log, continuing from the previous read. */
export interface LogReader extends Disposable {
  /** Opens the files that have appeared, so that they stay readable after they are deleted. */
  openNewFiles(): void
  /** Reads up to the log's size at the time of the call, however fast the task writes. */
  read(): AsyncIterable<LogChunk>
}

/** Returns a file's stats, or undefined if it does not exist. */
export function statIfExists(path: string): Stats | undefined {
  return statSync(path, { throwIfNoEntry: false })
}

/** Opens a file for reading. Returns undefined if it does not exist. */
export function openIfExists(path: string): number | undefined {
  try {
    return openSync(path, 'r')
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return undefined
    throw error
  }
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
 * Finds the start of the line that contains `offset`. Returns `offset` itself if the start is more
 * than `READ_BYTES` before it.
 */
export async function findLineStart(path: string, offset: number): Promise<number> {
  await using file = await open(path)
  const start = Math.max(0, offset - READ_BYTES)
  const index = (await readChunk(file.fd, { start, end: offset })).lastIndexOf(NEWLINE)
  return index < 0 && start > 0 ? offset : start + index + 1
}
