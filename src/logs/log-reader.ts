/**
 * Implements `service logs`: reads the output of a service's tasks, or of one task, wherever they
 * run. Local tasks are read from their files and remote tasks over the mesh (`log-protocol.ts`).
 *
 * An unreachable node never blocks the logs of the others. Without `follow`, all available lines
 * come first, followed by Docker's error that lists the unreachable nodes. With `follow`, a notice
 * is inserted into the task's standard error, and its log resumes when the node returns. Logs
 * written by conmon resume without gaps or duplicates. Other logs have coarse timestamps, so lines
 * near the gap may be repeated.
 */
import type { LogLine } from '../runtime/output/task-log.ts'
import type { LogOptions, LogRecord, LogReader, LogTarget } from './interfaces.ts'
import { wallTimeText, type Clock } from '../base/clock.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { SwarmError, errorText, isSwarmError, type ErrorCode } from '../base/errors.ts'
import type { Mesh } from '../mesh/interfaces.ts'
import { FrameReader } from '../mesh/streams/frames.ts'
import { isTerminal, type Task } from '../store/tables/tasks.ts'
import type { Commit, StoreView } from '../store/view.ts'
import { LogMerge } from './log-merge.ts'
import { LOGS_METHOD, LOG_RECORD_BYTES_MAX, decodeLine, type LogRequest } from './log-protocol.ts'
import { readLocalLog, type LocalLogs } from './log-server.ts'
import { pause } from '../base/deadline.ts'
import { shownTasks } from '../store/specs/standby.ts'

/** Number of logs read concurrently when not following. Each one holds files open. */
const READ_CONCURRENCY = 8

/**
 * Maximum number of tasks that one reader can follow. Exceeding it fails with RESOURCE_EXHAUSTED.
 */
export const FOLLOWED_LOGS_MAX = 256

/** Delay before retrying a log that could not be followed. */
const FOLLOW_RETRY_MS = 1000

interface LogReaderComponents {
  readonly store: StoreView
  readonly agent: LocalLogs
  readonly mesh: Pick<Mesh, 'openStream'>
  readonly clock: Clock
}

/** A follower's position in a log. conmon gives all lines of one write the same timestamp. */
interface Position {
  readonly time: string
  /** Number of lines with this timestamp that have been read. */
  readonly count: number
}

/** Reads task logs from any node in the swarm. */
export class SwarmLogReader implements LogReader {
  readonly #components: LogReaderComponents
  readonly #nodeId: string
  readonly #closing = new AbortController()

  constructor(components: LogReaderComponents, options: { readonly nodeId: string }) {
    this.#components = components
    this.#nodeId = options.nodeId
  }

  /**
   * Reads the target's logs until no more lines can arrive.
   * @yields lines in order of arrival
   * @throws UNAVAILABLE after the last record if a node was unreachable; SHUTTING_DOWN
   */
  async *read(target: LogTarget, options: LogOptions): AsyncGenerator<LogRecord> {
    const cancel = new AbortController()
    const signal = AbortSignal.any([options.signal, cancel.signal, this.#closing.signal])
    const merge = new LogMerge<LogRecord>()
    const failures = new Map<string, string>()
    const onAbort = (): void => merge.fail(signal.reason)
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
    const stopWatching = options.follow
      ? this.#followAll(merge, target, { options: { ...options, signal }, failures })
      : this.#readAll(merge, target, { options: { ...options, signal }, failures })
    try {
      yield* merge.read()
    } catch (error) {
      // Cancelling is the normal way to stop following, so it is not an error.
      if (!options.signal.aborted) throw error
    } finally {
      signal.removeEventListener('abort', onAbort)
      stopWatching()
      cancel.abort(new SwarmError('ABORTED', 'logs: the reader stopped'))
      await merge.waitForSources()
    }
    if (failures.size > 0 && !options.signal.aborted) throw incompleteLogsError(failures)
  }

  /** Cancels all reads, because the replica and links that they use are shutting down. */
  close(): void {
    const message = 'logs: this node is leaving or rejoining its swarm; try again'
    this.#closing.abort(new SwarmError('SHUTTING_DOWN', message))
  }

  #readAll(
    merge: LogMerge<LogRecord>,
    target: LogTarget,
    { options, failures }: { readonly options: LogOptions; readonly failures: Map<string, string> },
  ): () => void {
    const tasks = this.#listTasks(target, options)
    const readers = Math.min(READ_CONCURRENCY, tasks.length)
    for (let reader = 0; reader < readers; reader += 1) {
      merge.add(this.#readSequentially(tasks, options, failures))
    }
    merge.seal()
    return () => {}
  }

  // Takes tasks from the list until it is empty.
  async *#readSequentially(
    tasks: Task[],
    options: LogOptions,
    failures: Map<string, string>,
  ): AsyncGenerator<LogRecord> {
    for (let task = tasks.shift(); task !== undefined; task = tasks.shift()) {
      try {
        for await (const line of this.#readLines(task, options)) yield toLogRecord(task, line)
      } catch (error) {
        if (options.signal.aborted) return
        if (!isSwarmError(error)) throw error
        // The task has not started yet, or its log has been deleted.
        if (error.code === 'NOT_FOUND') continue
        failures.set(task.nodeId, describeFailure(task, error))
      }
    }
  }

  /** Follows existing and future tasks. Returns a function that stops watching for new tasks. */
  #followAll(
    merge: LogMerge<LogRecord>,
    target: LogTarget,
    { options, failures }: { readonly options: LogOptions; readonly failures: Map<string, string> },
  ): () => void {
    const { store } = this.#components
    let followed = new Set<string>()
    // `tail` does not apply to tasks that start later: all of their output is new.
    const { tail: _tail, ...laterOptions } = options
    const followNewTasks = (taskOptions: LogOptions): void => {
      const tasks = this.#listTasks(target, options)
      // A task is hidden while it yields to its standby, and must not be read again afterwards.
      const listed = new Set(tasks.map(({ id }) => id))
      followed = new Set([...followed].filter((id) => listed.has(id) || store.get('tasks', id)))
      for (const task of tasks) {
        if (followed.has(task.id)) continue
        if (merge.active >= FOLLOWED_LOGS_MAX) {
          merge.fail(tooManyLogsError())
          return
        }
        followed.add(task.id)
        merge.add(this.#follow(task, taskOptions, failures))
      }
      if (this.#isComplete(target, followed)) merge.seal()
    }
    followNewTasks(options)
    return store.onCommit((commit) => {
      if (affectsTarget(commit, target)) followNewTasks(laterOptions)
    })
  }

  /** Whether no more tasks can be added to the target. */
  #isComplete(target: LogTarget, followed: ReadonlySet<string>): boolean {
    const { store } = this.#components
    if ('serviceId' in target) return store.get('services', target.serviceId) === undefined
    return followed.size > 0 || store.get('tasks', target.taskId) === undefined
  }

  async *#follow(
    task: Task,
    options: LogOptions,
    failures: Map<string, string>,
  ): AsyncGenerator<LogRecord> {
    const { clock } = this.#components
    let last: Position | undefined
    let warned = false
    for (;;) {
      try {
        for await (const line of this.#readLines(task, options, last)) {
          warned = false
          last = { time: line.time, count: line.time === last?.time ? last.count + 1 : 1 }
          yield toLogRecord(task, line)
        }
        return
      } catch (error) {
        if (options.signal.aborted) return
        if (!isSwarmError(error)) throw error
        const hasLostLines = error.code !== 'NOT_FOUND'
        if (hasLostLines && !warned) {
          warned = true
          yield toLogRecord(task, gapNotice(describeFailure(task, error), clock.wallMs()))
        }
        if (!this.#mayStillWrite(task)) {
          if (hasLostLines) failures.set(task.nodeId, describeFailure(task, error))
          return
        }
      }
      if (!(await pause(clock, FOLLOW_RETRY_MS, options.signal))) return
    }
  }

  /** Whether a task whose log is currently unreadable may still produce output. */
  #mayStillWrite(task: Task): boolean {
    const current = this.#components.store.get('tasks', task.id)
    return current !== undefined && !isTerminal(current.status.state)
  }

  /**
   * Returns the target's assigned tasks in creation order, except those on nodes that have been
   * removed from the swarm.
   */
  #listTasks(target: LogTarget, { shown }: LogOptions): Task[] {
    const { store } = this.#components
    const tasks =
      'serviceId' in target
        ? shownTasks(store.find('tasks', 'serviceId', target.serviceId), shown)
        : [
            store.get('tasks', target.taskId) ??
              shownTasks(store.list('tasks'), shown).find(({ id }) => id === target.taskId),
          ].filter((task) => task !== undefined)
    return tasks
      .filter((task) => task.nodeId !== '' && store.get('nodes', task.nodeId) !== undefined)
      .toSorted((a, b) => a.meta.createdVersion - b.meta.createdVersion || a.slot - b.slot)
  }

  // Reads the lines of one task, starting after the position `after` if it is given.
  async *#readLines(task: Task, options: LogOptions, after?: Position): AsyncGenerator<LogLine> {
    const { stdout, stderr, follow, tail, sinceMs, signal } = options
    const since = after?.time ?? (sinceMs === undefined ? undefined : wallTimeText(sinceMs))
    const request: LogRequest = {
      taskId: task.id,
      stdout,
      stderr,
      follow,
      ...withoutUndefined({ tail: after === undefined ? tail : undefined, since }),
    }
    const lines =
      task.nodeId === this.#nodeId
        ? readLocalLog(this.#components.agent, request, signal)
        : this.#readRemoteLines(task.nodeId, request, signal)
    let linesToSkip = after?.count ?? 0
    for await (const line of lines) {
      if (linesToSkip > 0 && line.time === after?.time) linesToSkip -= 1
      else yield line
    }
  }

  async *#readRemoteLines(
    nodeId: string,
    request: LogRequest,
    signal: AbortSignal,
  ): AsyncGenerator<LogLine> {
    const stream = await this.#components.mesh.openStream(nodeId, LOGS_METHOD, request, { signal })
    const onAbort = (): void => stream.abort(new SwarmError('ABORTED', 'logs: the reader stopped'))
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
    const frames = new FrameReader(LOG_RECORD_BYTES_MAX)
    let complete = false
    try {
      for await (const chunk of stream.source) {
        for (const frame of frames.push(chunk)) yield decodeLine(frame)
      }
      await stream.end()
      complete = true
    } finally {
      signal.removeEventListener('abort', onAbort)
      if (!complete) onAbort()
    }
  }
}

/** Whether a commit changes the target or any of its tasks. */
export function affectsTarget(commit: Commit, target: LogTarget): boolean {
  if (commit.type === 'restored') return true
  return commit.changes.some((change) => {
    if ('taskId' in target) return change.table === 'tasks' && change.id === target.taskId
    if (change.table === 'services') return change.id === target.serviceId
    if (change.table !== 'tasks') return false
    return (change.after ?? change.before)?.serviceId === target.serviceId
  })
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

function gapNotice(reason: string, wallMs: number): LogLine {
  const line = `skein: lines are missing here: ${reason}`
  return { stream: 'stderr', time: wallTimeText(wallMs), line }
}

/** Errors that mean that the node is currently down or unreachable. */
const UNREACHABLE_CODES: ReadonlySet<ErrorCode> = new Set([
  'UNAVAILABLE',
  'TIMED_OUT',
  'SHUTTING_DOWN',
])

/** Describes why a task's log could not be read, in Docker's wording where Docker has any. */
function describeFailure(task: Task, error: SwarmError): string {
  const node = `node ${task.nodeId}`
  return UNREACHABLE_CODES.has(error.code)
    ? `${node} is not available`
    : `${node}: ${errorText(error)}`
}

function incompleteLogsError(failures: ReadonlyMap<string, string>): SwarmError {
  return new SwarmError(
    'UNAVAILABLE',
    'warning: incomplete log stream. some logs could not be retrieved for the following reasons: ' +
      [...failures.values()].join(', '),
  )
}

function tooManyLogsError(): SwarmError {
  return new SwarmError(
    'RESOURCE_EXHAUSTED',
    `logs: cannot follow more than ${FOLLOWED_LOGS_MAX} tasks; specify a task instead`,
  )
}
