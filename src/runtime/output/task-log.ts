/**
 * Reads a task's log as lines, across rotations. A follower polls: a few system calls
 * every `FOLLOW_POLL_MS` cost less than a wake-up for each line.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { ConmonReader } from './conmon-reader.ts'
import { LineDecoder, type LogLine } from './line-decoder.ts'
import { statIfExists, type LogChunk, type LogReader } from './log-file.ts'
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

/** The reader and decoder for one of a task's logs: conmon's log, or the raw log of one stream. */
interface Cursor {
  readonly reader: LogReader
  readonly decoder: LineDecoder
  /** Whether the latest line was written after `untilMs`. */
  isPastEnd?: boolean
}

/**
 * Reads a task's log to its end or, with `follow`, until the task has ended.
 * @yields lines in log order; for raw logs, all of one stream and then all of the other
 * @throws RESOURCE_EXHAUSTED after the last line, if some lines may be missing;
 * FAILED_PRECONDITION after it, if `untilMs` falls inside a raw log
 */
export async function* readTaskLog(
  files: TaskFiles,
  query: LogQuery,
  components: LogComponents,
): AsyncGenerator<LogLine> {
  let hasGap = false
  const hasUntimedLines = spansRawLog(files, query.untilMs)
  for await (const lines of readBatches(files, query, components)) {
    hasGap ||= lines.some((line) => line.isGap === true)
    yield* lines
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

/** Whether a line was written after `untilMs`, to the millisecond. */
export function isAfter({ time }: LogLine, untilMs: number | undefined): boolean {
  return untilMs !== undefined && Date.parse(time) > untilMs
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
  const { tail, untilMs, signal } = query
  const since = query.since === undefined ? undefined : timeKey(query.since)
  let isFinished = await components.isFinished()
  const hasMore = (): boolean =>
    query.follow === true && !isFinished && components.clock.wallMs() <= (untilMs ?? Infinity)
  let isFollowing = hasMore()
  // The readers below are opened and started without an `await` in between, so the rotation cannot
  // delete anything in the meantime.
  const read = (cursor: Cursor): AsyncIterable<readonly LogLine[]> =>
    decode(cursor.reader.read(), cursor, { isFinished, since, untilMs })
  using scope = new DisposableStack()
  using countingScope = new DisposableStack()
  // An extra pass counts the lines first, so that a long tail does not have to be held in memory.
  // The counting readers are opened first: the task may write in between, and every counted line
  // must also be read.
  const batchesToCount =
    tail === undefined ? [] : openCursors(files, components, countingScope).map(read)
  const cursors = openCursors(files, components, scope)
  const existingBatches = cursors.map(read)
  const counts = []
  for (const batches of batchesToCount)
    counts.push(tail === 0 ? Infinity : await countLines(batches))
  countingScope.dispose()
  for (const [index, batches] of existingBatches.entries()) {
    // A gap in a raw log appears only during the read, so the count does not include it.
    const keepsGaps = cursors[index]?.reader instanceof RawReader
    yield* slice(batches, { ...tailRange(query, counts[index]), keepsGaps })
  }
  if (isFollowing) await query.onCaughtUp?.()
  while (isFollowing && (await pause(components.clock, FOLLOW_POLL_MS, signal))) {
    isFinished = await components.isFinished()
    isFollowing = hasMore()
    for (const cursor of cursors) yield* read(cursor)
  }
}

/** Returns the range of the existing lines to read. They were counted only if there is a tail. */
function tailRange({ tail, follow }: LogQuery, lineCount: number | undefined) {
  return {
    start: (lineCount ?? 0) - (tail ?? 0),
    end: follow === true ? Infinity : (lineCount ?? Infinity),
  }
}

function openCursors(
  files: TaskFiles,
  components: LogComponents,
  scope: DisposableStack,
): Cursor[] {
  const { readers = new OpenReaders() } = components
  const raw = (['stdout', 'stderr'] as const).map((stream) => ({
    reader: readers.add(files, new RawReader(new RawLog(files, stream), 'start'), scope),
    decoder: new LineDecoder(stream),
  }))
  const reader = readers.add(files, new ConmonReader(files), scope)
  return [{ reader, decoder: new LineDecoder() }, ...raw]
}

async function* decode(
  chunks: AsyncIterable<LogChunk>,
  cursor: Cursor,
  options: Pick<LogQuery, 'since' | 'untilMs'> & { readonly isFinished: boolean },
): AsyncGenerator<readonly LogLine[]> {
  const { decoder } = cursor
  const { isFinished, since, untilMs } = options
  const isInRange = (line: LogLine): boolean => {
    // A gap has the time of the line after it, but it begins at the line before it.
    if (line.isGap !== true) cursor.isPastEnd = isAfter(line, untilMs)
    return cursor.isPastEnd !== true && (since === undefined || timeKey(line.time) >= since)
  }
  for await (const chunk of chunks) yield decoder.push(chunk).filter(isInRange)
  yield decoder.end({ isFinished }).filter(isInRange)
}

async function countLines(batches: AsyncIterable<readonly LogLine[]>): Promise<number> {
  let sum = 0
  for await (const lines of batches) sum += lines.length
  return sum
}

interface LineRange {
  readonly start: number
  readonly end: number
  /** Keep gap notices even if they are outside the range. */
  readonly keepsGaps: boolean
}

async function* slice(
  batches: AsyncIterable<readonly LogLine[]>,
  { start, end, keepsGaps }: LineRange,
): AsyncGenerator<readonly LogLine[]> {
  let offset = 0
  const isKept = (line: LogLine, index: number): boolean =>
    (offset + index >= start && offset + index < end) || (keepsGaps && line.isGap === true)
  for await (const lines of batches) {
    yield lines.filter(isKept)
    offset += lines.length
  }
}

/** Normalises an RFC 3339 time to UTC with nine decimals, so that times compare as strings. */
function timeKey(time: string): string {
  const match = /^(.{19})(?:\.(\d+))?/.exec(toUtc(time))
  return `${match?.[1] ?? ''}.${(match?.[2] ?? '').padEnd(9, '0')}`
}

function toUtc(time: string): string {
  if (time.endsWith('Z')) return time
  const offset = /[+-]\d\d:\d\d$/.exec(time)
  if (offset === null) return time
  const decimals = /\.(\d+)/.exec(time)?.[1] ?? ''
  const seconds = new Date(time).toISOString().slice(0, 19)
  return decimals === '' ? `${seconds}Z` : `${seconds}.${decimals}Z`
}
