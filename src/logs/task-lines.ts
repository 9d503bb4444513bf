/** Reads one task's log, from its files or over the mesh (`log-protocol.ts`). */
import { wallTimeText } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { Mesh } from '../mesh/interfaces.ts'
import { FrameReader } from '../mesh/streams/frames.ts'
import { isAfter, type LogLine } from '../runtime/output/task-log.ts'
import { features } from '../store/features.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'
import type { LogOptions, LogRecord } from './interfaces.ts'
import { LOGS_METHOD, LOG_RECORD_BYTES_MAX, decodeLine, type LogRequest } from './log-protocol.ts'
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
 * @yields lines in log order
 * @throws NOT_FOUND, or the error of the mesh or the task's node
 */
export async function* readTaskLines(
  sources: LineSources,
  task: Task,
  options: LineOptions,
): AsyncGenerator<LogLine> {
  const { stdout, stderr, follow, sinceMs, untilMs, after } = options
  const since = after?.time ?? (sinceMs === undefined ? undefined : wallTimeText(sinceMs))
  const tail = after === undefined ? options.tail : undefined
  const request: LogRequest = {
    taskId: task.id,
    stdout,
    stderr,
    follow,
    ...withoutUndefined({ tail, since, untilMs, marksBacklog: follow || undefined }),
  }
  const lines =
    task.nodeId === sources.nodeId
      ? readLocalLog(sources.agent, request, options)
      : readRemoteRange(sources, task.nodeId, request, options)
  let linesToSkip = after?.count ?? 0
  for await (const line of lines) {
    if (linesToSkip > 0 && line.time === after?.time) linesToSkip -= 1
    else yield line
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
): AsyncIterable<LogLine> {
  const { tail, ...withoutTail } = request
  const mayIgnoreEnd = request.untilMs !== undefined && !features(store).logRanges
  return mayIgnoreEnd && !request.follow && tail !== undefined && tail > 0
    ? lastLines(readRemoteLines(mesh, nodeId, withoutTail, options), tail)
    : readRemoteLines(mesh, nodeId, request, options)
}

async function* lastLines(lines: AsyncIterable<LogLine>, count: number): AsyncGenerator<LogLine> {
  let kept: LogLine[] = []
  try {
    for await (const line of lines) {
      if (kept.push(line) >= 2 * count) kept = kept.slice(-count)
    }
  } catch (error) {
    // A node reports a gap in its log after the last line.
    yield* kept.slice(-count)
    throw error
  }
  yield* kept.slice(-count)
}

async function* readRemoteLines(
  mesh: LineSources['mesh'],
  nodeId: string,
  request: LogRequest,
  { signal, onCaughtUp }: LineOptions,
): AsyncGenerator<LogLine> {
  const stream = await mesh.openStream(nodeId, LOGS_METHOD, request, { signal })
  const onAbort = (): void => stream.abort(new SwarmError('ABORTED', 'logs: the reader stopped'))
  signal.addEventListener('abort', onAbort, { once: true })
  if (signal.aborted) onAbort()
  const frames = new FrameReader(LOG_RECORD_BYTES_MAX)
  let complete = false
  try {
    for await (const chunk of stream.source) {
      for (const frame of frames.push(chunk)) {
        const line = frame.length === 0 ? undefined : decodeLine(frame)
        if (line === undefined) onCaughtUp()
        else if (!isAfter(line, request.untilMs)) yield line
      }
    }
    await stream.end()
    complete = true
  } finally {
    signal.removeEventListener('abort', onAbort)
    if (!complete) onAbort()
  }
}

/** Converts a line of a task's log to the API's record. */
export function toLogRecord(task: Task, { stream, time, line, isPartial }: LogLine): LogRecord {
  return {
    taskId: task.id,
    nodeId: task.nodeId,
    serviceId: task.serviceId,
    stream,
    timestamp: toUtcTime(time),
    line: Buffer.from(isPartial === true ? line : `${line}\n`),
  }
}

/** Converts conmon's local time to the UTC that Docker clients expect, keeping the precision. */
function toUtcTime(time: string): string {
  if (time.endsWith('Z')) return time
  const ms = Date.parse(time)
  if (Number.isNaN(ms)) return time
  const decimals = /\.\d+/.exec(time)?.[0] ?? ''
  return `${new Date(ms).toISOString().slice(0, 19)}${decimals}Z`
}
