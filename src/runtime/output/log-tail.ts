/**
 * Finds where to start reading a log in order to get its last lines, by searching backwards from
 * its end. Decoding from there gives the same last lines as decoding the whole log, preceded by a
 * few lines that the caller must skip.
 */
import { matchHeader } from './line-decoder.ts'
import { NEWLINE, READ_BYTES, readChunk, type FileRange } from './log-file.ts'
import { beforeTest, isAfter, type TimeRange } from './log-time.ts'

/**
 * How much of the other stream's output is searched for the previous part of a line. A part that
 * is further back is left out. Without a limit, a log of only one stream would be read in full.
 */
const PART_DISTANCE_BYTES_MAX = 64 * 1024

/** A position in a log. */
export interface LogPosition {
  readonly range: FileRange
  readonly offset: number
}

/** One of conmon's records, and its position. */
interface LogRecord extends LogPosition {
  readonly time: string
  readonly stream: string
  readonly endsLine: boolean
  readonly sizeBytes: number
}

/** Searches a raw log. Returns undefined if it must be read from its start. */
export async function findRawTail(
  [range]: readonly FileRange[],
  lineCount: number,
): Promise<LogPosition | undefined> {
  if (range === undefined) return undefined
  let newlines = 0
  for (let end = range.end; end > range.start; end -= READ_BYTES) {
    const start = Math.max(range.start, end - READ_BYTES)
    const bytes = await readChunk(range.descriptor, { start, end })
    for (let index = bytes.length - 1; index >= 0; index -= 1) {
      if (bytes[index] === NEWLINE) newlines += 1
      if (newlines > lineCount) return { range, offset: start + index + 1 }
    }
  }
  return undefined
}

/**
 * Searches conmon's log. Returns undefined if it must be read from its start. The search does not
 * stop at `since` or jump to `untilMs`, because the clock may have been set back in between.
 */
export async function findConmonTail(
  ranges: readonly FileRange[],
  lineCount: number,
  { since, untilMs }: TimeRange,
): Promise<LogPosition | undefined> {
  const isBefore = beforeTest(since)
  let missingLines = lineCount
  let start: LogPosition | undefined
  // The streams whose next line may have begun before `start`, with the bytes searched for it.
  const open = new Map(Object.entries({ stdout: 0, stderr: 0 }))
  for await (const records of readBackwards(ranges)) {
    for (const record of records) {
      const { time, stream, endsLine, sizeBytes } = record
      if (missingLines > 0) {
        if (endsLine && !isBefore(time) && !isAfter(time, untilMs)) missingLines -= 1
        start = record
        continue
      }
      if (open.has(stream)) start = record
      for (const [name, searchedBytes] of open) {
        if (name === stream ? endsLine : searchedBytes > PART_DISTANCE_BYTES_MAX) open.delete(name)
        else open.set(name, name === stream ? 0 : searchedBytes + sizeBytes)
      }
      if (open.size === 0) return start
    }
  }
  return missingLines > 0 ? undefined : start
}

/** @yields batches of complete records, newest first */
async function* readBackwards(ranges: readonly FileRange[]): AsyncGenerator<Iterable<LogRecord>> {
  for (const range of ranges.toReversed()) {
    for (let { end } = range; end > range.start;) {
      const start = Math.max(range.start, end - READ_BYTES)
      const text = (await readChunk(range.descriptor, { start, end })).toString('latin1')
      // The first record may begin before this chunk, so it is left to the next one.
      const first = start === range.start ? 0 : text.indexOf('\n') + 1
      yield parseBackwards(text.slice(first), { range, offset: start + first })
      // A record that fills a whole chunk is corrupt.
      end = first < text.length ? start + first : start
    }
  }
}

function* parseBackwards(text: string, { range, offset }: LogPosition): Generator<LogRecord> {
  for (let end = text.lastIndexOf('\n'), start; end > 0; end = start - 1) {
    start = text.lastIndexOf('\n', end - 1) + 1
    const header = matchHeader(text, start)
    if (header === undefined) continue
    const { time, stream, endsLine } = header
    yield { range, offset: offset + start, time, stream, endsLine, sizeBytes: end - start }
  }
}
