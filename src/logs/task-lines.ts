/** Reads one task's log, from its files or over the mesh (`log-protocol.ts`). */
import { wallTimeText } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { Mesh } from '../mesh/interfaces.ts'
import { FrameReader } from '../mesh/streams/frames.ts'
import { isAfter, utcConverter } from '../runtime/output/log-time.ts'
import type { LogLine } from '../runtime/output/task-log.ts'
import { features } from '../store/features.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'
import type { LogOptions, LogRecord } from './interfaces.ts'
import { LOGS_METHOD, LOG_RECORD_BYTES_MAX, decodeLines, type LogRequest } from './log-protocol.ts'
import { readLocalLog, type LocalLogs } from './log-server.ts'

export interface LineSources {
  readonly store: StoreView
  readonly agent: LocalLogs
  readonly mesh: Pick<Mesh, 'openStream'>
  /** This node. */
  readonly nodeId: string
}

/** A follower's position in a log. conmon gives all lines of one write the same timestamp. */
export interface Position {
  readonly time: string
  /** Number of lines with this timestamp that have been read. */
  readonly count: number
}

export interface LineOptions extends LogOptions {
  /** Resume after this position. */
  readonly after?: Position | undefined
  /** Called when a follower has read the existing lines. Older nodes do not report this. */
  readonly onCaughtUp: () => void
}

/**
 * @yields non-empty batches in log order
 * @throws NOT_FOUND, or the error of the mesh or the task's node
 */
export async function* readTaskLines(
  sources: LineSources,
  task: Task,
  options: LineOptions,
): AsyncGenerator<readonly LogLine[]> {
  const { stdout, stderr, follow, sinceMs, untilMs, after } = options
  const since = after?.time ?? (sinceMs === undefined ? undefined : wallTimeText(sinceMs))
  const tail = after === undefined ? options.tail : undefined
  const request: LogRequest = {
    taskId: task.id,
    stdout,
    stderr,
    follow,
    acceptsBatches: true,
    ...withoutUndefined({ tail, since, untilMs, marksBacklog: follow || undefined }),
  }
  const batches =
    task.nodeId === sources.nodeId
      ? readLocalLog(sources.agent, request, options)
      : readRemoteRange(sources, task.nodeId, request, options)
  let linesToSkip = after?.count ?? 0
  const isNew = ({ time }: LogLine): boolean => time !== after?.time || (linesToSkip -= 1) < 0
  for await (const batch of batches) {
    const lines = linesToSkip > 0 ? batch.filter(isNew) : batch
    if (lines.length > 0) yield lines
  }
}

/**
 * An older node ignores `untilMs`, and would count the tail from the end of the whole log. When
 * following, `untilMs` is in the future, so that is the right tail.
 */
function readRemoteRange(
  { mesh, store }: LineSources,
  nodeId: string,
  request: LogRequest,
  options: LineOptions,
): AsyncIterable<readonly LogLine[]> {
  const { tail, ...withoutTail } = request
  const mayIgnoreEnd = request.untilMs !== undefined && !features(store).logRanges
  return mayIgnoreEnd && !request.follow && tail !== undefined && tail > 0
    ? lastLines(readRemoteLines(mesh, nodeId, withoutTail, options), tail)
    : readRemoteLines(mesh, nodeId, request, options)
}

async function* lastLines(
  batches: AsyncIterable<readonly LogLine[]>,
  count: number,
): AsyncGenerator<readonly LogLine[]> {
  const kept: (readonly LogLine[])[] = []
  let excess = -count
  try {
    for await (const lines of batches) {
      kept.push(lines)
      excess += lines.length
      while (excess >= (kept[0]?.length ?? Infinity)) excess -= kept.shift()?.length ?? 0
    }
  } finally {
    // A node reports a gap in its log after the last line, so the lines precede any error.
    yield* kept.map((lines, index) => (index === 0 ? lines.slice(Math.max(0, excess)) : lines))
  }
}

async function* readRemoteLines(
  mesh: LineSources['mesh'],
  nodeId: string,
  request: LogRequest,
  { signal, onCaughtUp }: LineOptions,
): AsyncGenerator<readonly LogLine[]> {
  const stream = await mesh.openStream(nodeId, LOGS_METHOD, request, { signal })
  const onAbort = (): void => stream.abort(new SwarmError('ABORTED', 'logs: the reader stopped'))
  signal.addEventListener('abort', onAbort, { once: true })
  if (signal.aborted) onAbort()
  const frames = new FrameReader(LOG_RECORD_BYTES_MAX)
  let complete = false
  try {
    for await (const chunk of stream.source) {
      const bodies = frames.push(chunk)
      const mark = bodies.findIndex(({ length }) => length === 0)
      if (mark >= 0) {
        yield linesInRange(bodies.splice(0, mark + 1), request)
        onCaughtUp()
      }
      yield linesInRange(bodies, request)
    }
    await stream.end()
    complete = true
  } finally {
    signal.removeEventListener('abort', onAbort)
    if (!complete) onAbort()
  }
}

function linesInRange(bodies: readonly Uint8Array[], { untilMs }: LogRequest): LogLine[] {
  const lines: LogLine[] = []
  for (const body of bodies.filter(({ length }) => length > 0)) {
    for (const line of decodeLines(body)) if (!isAfter(line.time, untilMs)) lines.push(line)
  }
  return lines
}

/** Converts lines of a task's log to the API's records. Docker clients expect times in UTC. */
export function toLogRecords(task: Task, lines: readonly LogLine[]): LogRecord[] {
  const toUtc = utcConverter()
  return lines.map(({ stream, time, line, isPartial }) => ({
    taskId: task.id,
    nodeId: task.nodeId,
    serviceId: task.serviceId,
    stream,
    timestamp: toUtc(time),
    line: isPartial === true ? line : `${line}\n`,
  }))
}
