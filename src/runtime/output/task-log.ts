/**
 * Reads a task's log as lines, across rotations. A follower polls: a few system calls
 * every `FOLLOW_POLL_MS` cost less than a wake-up for each line.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { ConmonReader } from './conmon-reader.ts'
import { LineDecoder, type LogLine } from './line-decoder.ts'
import type { LogChunk, LogReader } from './log-file.ts'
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
}

/**
 * Reads a task's log to its end or, with `follow`, until the task has ended.
 * @yields lines in log order; for raw logs, all of one stream and then all of the other
 * @throws RESOURCE_EXHAUSTED after the last line, if some lines may be missing
 */
export async function* readTaskLog(
  files: TaskFiles,
  query: LogQuery,
  components: LogComponents,
): AsyncGenerator<LogLine> {
  let hasGap = false
  for await (const lines of readBatches(files, query, components)) {
    hasGap ||= lines.some((line) => line.isGap === true)
    yield* lines
  }
  if (!hasGap) return
  const message =
    'the log may be incomplete: it was rotated while the daemon was down or the client was ' +
    'too far behind; raise the log options max-size and max-file to keep more'
  throw new SwarmError('RESOURCE_EXHAUSTED', message)
}

async function* readBatches(
  files: TaskFiles,
  query: LogQuery,
  components: LogComponents,
): AsyncGenerator<readonly LogLine[]> {
  const { tail, signal } = query
  const since = query.since === undefined ? undefined : timeKey(query.since)
  let isFinished = await components.isFinished()
  // The readers below are opened and started without an `await` in between, so the rotation cannot
  // delete anything in the meantime.
  const read = ({ reader, decoder }: Cursor): AsyncIterable<readonly LogLine[]> =>
    decode(reader.read(), decoder, { isFinished, since })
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
    const lineCount = counts[index]
    const start = (lineCount ?? 0) - (tail ?? 0)
    const end = query.follow === true ? Infinity : (lineCount ?? Infinity)
    // A gap in a raw log appears only during the read, so the count does not include it.
    const keepsGaps = cursors[index]?.reader instanceof RawReader
    yield* slice(batches, { start, end, keepsGaps })
  }
  while (
    query.follow === true &&
    !isFinished &&
    (await pause(components.clock, FOLLOW_POLL_MS, signal))
  ) {
    isFinished = await components.isFinished()
    for (const cursor of cursors) yield* read(cursor)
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
  decoder: LineDecoder,
  { isFinished, since }: { readonly isFinished: boolean; readonly since: string | undefined },
): AsyncGenerator<readonly LogLine[]> {
  const isInRange = (line: LogLine): boolean => since === undefined || timeKey(line.time) >= since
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
