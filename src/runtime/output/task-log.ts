/**
 * Reads a task's log as lines, across rotations (`logs/`). A follower polls: a few system calls
 * every `FOLLOW_POLL_MS` cost less than a wake-up for each line.
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { ConmonReader } from './conmon-reader.ts'
import { LineDecoder } from './line-decoder.ts'
import type { LogLine } from './line-decoder.ts'
import type { LogChunk, LogReader } from './log-file.ts'
import { OpenReaders } from './open-readers.ts'
import { RawLog, RawReader } from './raw-log.ts'
import type { TaskFiles } from '../shared/task-files.ts'

export type { LogLine }

/** Milliseconds between looks at a followed log. */
const FOLLOW_POLL_MS = 100

/** What to read. */
export interface LogQuery {
  readonly follow?: boolean
  /** Number of last lines to read (of each stream for raw logs); undefined = all. */
  readonly tail?: number | undefined
  /** RFC 3339; only lines from then on. */
  readonly since?: string | undefined
  readonly signal?: AbortSignal
}

/** Whether a follower may stop: the task has ended and will write no more. */
type IsFinished = () => Promise<boolean>

/** Dependencies for reading a log. */
interface LogParts {
  readonly clock: Clock
  readonly isFinished: IsFinished
  /** Absent: the rotation does not keep files for this reader. */
  readonly readers?: OpenReaders
}

/** One of a task's logs: conmon's, or a raw one. */
interface Cursor {
  readonly reader: LogReader
  readonly decoder: LineDecoder
}

/**
 * The log of the task in `files`. Ends at the end of the log, or, following, when the task has
 * ended.
 * @yields lines in the order of the log; of raw logs, first all of one stream, then of the other
 * @throws RESOURCE_EXHAUSTED after the last line, if lines in between may be missing
 */
export async function* readTaskLog(
  files: TaskFiles,
  query: LogQuery,
  parts: LogParts,
): AsyncGenerator<LogLine> {
  let hasGap = false
  for await (const lines of readBatches(files, query, parts)) {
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
  parts: LogParts,
): AsyncGenerator<readonly LogLine[]> {
  const { tail, signal } = query
  const since = query.since === undefined ? undefined : timeKey(query.since)
  let isFinished = await parts.isFinished()
  // The rotation cannot delete anything before the next `await`.
  const read = ({ reader, decoder }: Cursor): AsyncIterable<readonly LogLine[]> =>
    decode(reader.read(), decoder, { isFinished, since })
  using scope = new DisposableStack()
  using countingScope = new DisposableStack()
  // An extra pass counts the lines first, so that a long tail needs no memory. It is opened first
  // too: the task may write in between, and every line that it counts must also be read.
  const counted = tail === undefined ? [] : openCursors(files, parts, countingScope).map(read)
  const cursors = openCursors(files, parts, scope)
  const existing = cursors.map(read)
  const counts = []
  for (const batches of counted) counts.push(tail === 0 ? Infinity : await count(batches))
  countingScope.dispose()
  for (const [index, batches] of existing.entries()) {
    const lineCount = counts[index]
    const start = (lineCount ?? 0) - (tail ?? 0)
    const end = query.follow === true ? Infinity : (lineCount ?? Infinity)
    // A gap in a raw log arises while it is read, so it makes the count wrong.
    const keepsGaps = cursors[index]?.reader instanceof RawReader
    yield* slice(batches, { start, end, keepsGaps })
  }
  while (query.follow === true && !isFinished && (await waitForNextPoll(parts.clock, signal))) {
    isFinished = await parts.isFinished()
    for (const cursor of cursors) yield* read(cursor)
  }
}

function openCursors(files: TaskFiles, parts: LogParts, scope: DisposableStack): Cursor[] {
  const { readers = new OpenReaders() } = parts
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
  const isWanted = (line: LogLine): boolean => since === undefined || timeKey(line.time) >= since
  for await (const chunk of chunks) yield decoder.push(chunk).filter(isWanted)
  yield decoder.end({ isFinished }).filter(isWanted)
}

async function count(batches: AsyncIterable<readonly LogLine[]>): Promise<number> {
  let sum = 0
  for await (const lines of batches) sum += lines.length
  return sum
}

interface LineRange {
  readonly start: number
  readonly end: number
  /** Notices of gaps are kept outside the range too. */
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

/** Returns false if the signal has aborted. */
export async function waitForNextPoll(clock: Clock, signal?: AbortSignal): Promise<boolean> {
  try {
    await delay(clock, FOLLOW_POLL_MS, signal)
    return true
  } catch (error) {
    if (signal?.aborted === true) return false
    throw error
  }
}

/** Compares RFC 3339 texts in UTC whatever the number of their decimals. */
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
