/**
 * Reads a task's log as batches of lines, across rotations. A follower polls: a few system calls
 * every `FOLLOW_POLL_MS` cost less than a wake-up for each line.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { ConmonReader } from './conmon-reader.ts'
import { LineDecoder, type LogLine } from './line-decoder.ts'
import { peekRanges, statIfExists } from './log-file.ts'
import type { FileRange, LogChunk, LogPass, LogReader } from './log-file.ts'
import { findConmonTail, findRawTail, type LogPosition } from './log-tail.ts'
import { beforeTest, isAfter, type TimeRange } from './log-time.ts'
import { OpenReaders } from './open-readers.ts'
import { RawLog, RawReader } from './raw-log.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { pause } from '../../base/deadline.ts'

export type { LogLine }

/** How often a followed log is polled. */
export const FOLLOW_POLL_MS = 100

export interface LogQuery {
  readonly follow?: boolean
  /** Number of lines to read from the end (per stream for raw logs). Defaults to all. */
  readonly tail?: number | undefined
  /** Return only lines at or after this RFC 3339 time. */
  readonly since?: string | undefined
  /** Return only lines up to this wall-clock time, and stop following then. */
  readonly untilMs?: number | undefined
  /** Called when a follower has read the lines that existed at the start. */
  readonly onCaughtUp?: () => void | Promise<void>
  readonly signal?: AbortSignal
}

/** Returns true once the task has ended and will write no more, so that a follower can stop. */
type IsFinished = () => Promise<boolean>

/** Dependencies for reading a log. */
interface LogComponents {
  readonly clock: Clock
  readonly isFinished: IsFinished
  /** Registers this reader with the rotation. If omitted, no files are retained for it. */
  readonly readers?: OpenReaders
}

/** One of a task's logs: conmon's log, or the raw log of one stream. */
interface Cursor {
  readonly reader: LogReader
  readonly rawStream: LogLine['stream'] | undefined
  readonly decoding: Decoding
}

/** The state of decoding a log, which is kept from one pass to the next. */
interface Decoding {
  readonly decoder: LineDecoder
  /** Whether the latest line was written after `untilMs`. */
  isPastEnd: boolean
}

interface DecodeOptions extends TimeRange {
  readonly isFinished: boolean
}

/**
 * Reads a task's log to its end or, with `follow`, until the task has ended.
 * @yields non-empty batches in log order; for raw logs, all of one stream and then all of the other
 * @throws RESOURCE_EXHAUSTED after the last line, if some lines may be missing;
 * FAILED_PRECONDITION after it, if `untilMs` falls inside a raw log
 */
export async function* readTaskLog(
  files: TaskFiles,
  query: LogQuery,
  components: LogComponents,
): AsyncGenerator<readonly LogLine[]> {
  let hasGap = false
  const hasUntimedLines = spansRawLog(files, query.untilMs)
  for await (const lines of readBatches(files, query, components)) {
    hasGap ||= lines.some((line) => line.isGap === true)
    if (lines.length > 0) yield lines
  }
  if (hasUntimedLines) {
    const message =
      'lines may be missing: this log was written without conmon, so it has no timestamps to ' +
      'compare with --until; read it without that option'
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  if (!hasGap) return
  const message =
    'the log may be incomplete: it was rotated while the daemon was down or the client was ' +
    'too far behind; raise the log options max-size and max-file to keep more'
  throw new SwarmError('RESOURCE_EXHAUSTED', message)
}

/** Whether a raw log may have lines from both before and after a time. */
function spansRawLog(files: TaskFiles, wallMs: number | undefined): boolean {
  if (wallMs === undefined) return false
  return (['stdout', 'stderr'] as const).some((stream) => {
    const { size = 0, birthtimeMs = 0, mtimeMs = 0 } = statIfExists(files.rawLog(stream)) ?? {}
    return size > 0 && birthtimeMs <= wallMs && wallMs < Math.floor(mtimeMs)
  })
}

async function* readBatches(
  files: TaskFiles,
  query: LogQuery,
  components: LogComponents,
): AsyncGenerator<readonly LogLine[]> {
  const { tail, since, untilMs, signal } = query
  let isFinished = await components.isFinished()
  const hasMore = (): boolean =>
    query.follow === true && !isFinished && components.clock.wallMs() <= (untilMs ?? Infinity)
  let isFollowing = hasMore()
  using scope = new DisposableStack()
  // The readers are opened and started without an `await` in between, so the rotation cannot
  // delete anything in the meantime.
  const cursors = openCursors(files, components, scope)
  const passes = cursors.map((cursor) => [cursor, cursor.reader.read()] as const)
  for (const [cursor, pass] of passes) {
    const options = { isFinished, since, untilMs }
    yield* tail === undefined
      ? decode(pass.chunks, cursor.decoding, options)
      : readTail(cursor, pass, tail, options)
  }
  if (isFollowing) await query.onCaughtUp?.()
  while (isFollowing && (await pause(components.clock, FOLLOW_POLL_MS, signal))) {
    isFinished = await components.isFinished()
    isFollowing = hasMore()
    for (const { reader, decoding } of cursors) {
      yield* decode(reader.read().chunks, decoding, { isFinished, since, untilMs })
    }
  }
}

function openCursors(
  files: TaskFiles,
  components: LogComponents,
  scope: DisposableStack,
): Cursor[] {
  const { readers = new OpenReaders() } = components
  return ([undefined, 'stdout', 'stderr'] as const).map((rawStream) => {
    const reader =
      rawStream === undefined
        ? new ConmonReader(files)
        : new RawReader(new RawLog(files, rawStream), 'start')
    const decoding = startDecoding(rawStream)
    return { reader: readers.add(files, reader, scope), rawStream, decoding }
  })
}

function startDecoding(rawStream: Cursor['rawStream']): Decoding {
  return { decoder: new LineDecoder(rawStream), isPastEnd: false }
}

async function* decode(
  chunks: AsyncIterable<LogChunk>,
  decoding: Decoding,
  { isFinished, since, untilMs }: DecodeOptions,
): AsyncGenerator<readonly LogLine[]> {
  const { decoder } = decoding
  const isBefore = beforeTest(since)
  const isInRange = ({ time, isGap }: LogLine): boolean => {
    // A gap has the time of the line after it, but it begins at the line before it.
    if (isGap !== true) decoding.isPastEnd = isAfter(time, untilMs)
    return !decoding.isPastEnd && !isBefore(time)
  }
  for await (const chunk of chunks) yield decoder.push(chunk).filter(isInRange)
  yield decoder.end({ isFinished }).filter(isInRange)
}

/**
 * Skips to the end of the log, and counts the remaining lines before it reads them, so that a long
 * tail does not have to be held in memory.
 * @yields the last `tail` lines of the pass
 */
async function* readTail(
  { rawStream, decoding }: Cursor,
  { ranges, chunks }: LogPass,
  tail: number,
  options: DecodeOptions,
): AsyncGenerator<readonly LogLine[]> {
  const isRaw = rawStream !== undefined
  const start = await (isRaw ? findRawTail(ranges, tail) : findConmonTail(ranges, tail, options))
  const remaining = start === undefined ? ranges : skipTo(ranges, start)
  let linesToSkip = -tail
  for await (const lines of decode(peekRanges(remaining), startDecoding(rawStream), options)) {
    linesToSkip += lines.length
  }
  for await (const lines of decode(chunks, decoding, options)) {
    // A gap in a raw log appears only during the read, so the count does not include it.
    yield lines.filter(({ isGap }) => (isRaw && isGap === true) || (linesToSkip -= 1) < 0)
  }
}

/** Moves the reader to a position, and returns the ranges that it has yet to read. */
function skipTo(ranges: readonly FileRange[], { range, offset }: LogPosition): FileRange[] {
  const index = ranges.indexOf(range)
  for (const skipped of ranges.slice(0, index)) skipped.skipTo(skipped.end)
  range.skipTo(offset)
  return [{ ...range, start: offset, followsGap: false }, ...ranges.slice(index + 1)]
}
