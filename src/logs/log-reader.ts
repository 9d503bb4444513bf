/**
 * Implements `service logs` and `stack logs`: reads the output of tasks wherever they run, and
 * merges it by time (`log-merge.ts`).
 *
 * An unreachable node does not keep the logs of the others from being read. Without `follow`, all
 * available lines come first, followed by Docker's error that lists the unreachable nodes. With
 * `follow`, a notice is inserted into the task's standard error, and its log resumes when the node
 * returns. Logs written by conmon resume without gaps or duplicates. Other logs have coarse
 * timestamps, so lines near the gap may be repeated.
 */
import type { LogLine } from '../runtime/output/task-log.ts'
import type { LogOptions, LogRecord, LogReader, LogTarget } from './interfaces.ts'
import { wallTimeText, type Clock } from '../base/clock.ts'
import { SwarmError, errorText, isSwarmError, type ErrorCode } from '../base/errors.ts'
import { isTerminal, type Task } from '../store/tables/tasks.ts'
import { LogMerge } from './log-merge.ts'
import { affectsTarget, isTargetRemoved, tasksOf } from './log-targets.ts'
import { readTaskLines, toLogRecords } from './task-lines.ts'
import type { LineOptions, LineSources, Position } from './task-lines.ts'
import { pause } from '../base/deadline.ts'

/**
 * Number of logs that are read concurrently, apart from the followed ones. Each holds files open or
 * buffers a stream. Tasks take turns in creation order, so the result is in order of time unless
 * more than this many ran concurrently.
 * @limit logs Logs that are merged by time. Further ones are read as earlier ones end.
 */
const MERGED_LOGS_MAX = 128

/** @limit logs Tasks that one `logs --follow` can follow. */
export const FOLLOWED_LOGS_MAX = 256

/** Delay before retrying a log that could not be followed. */
const FOLLOW_RETRY_MS = 1000

/** How long a follower orders the existing lines. Older nodes do not report where those end. */
export const BACKLOG_WAIT_MS = 5000

/** How long after `untilMs` a follower waits for the nodes to end their logs by themselves. */
const UNTIL_GRACE_MS = 1000

type LogReaderComponents = Omit<LineSources, 'nodeId'> & { readonly clock: Clock }

/** Reads task logs from any node in the swarm. */
export class SwarmLogReader implements LogReader {
  readonly #components: LogReaderComponents & LineSources
  readonly #closing = new AbortController()

  constructor(components: LogReaderComponents, { nodeId }: { readonly nodeId: string }) {
    this.#components = { ...components, nodeId }
  }

  /**
   * Reads the target's logs until no more lines can arrive.
   * @yields the existing lines by time, and then new lines in order of arrival
   * @throws UNAVAILABLE after the last record if a node was unreachable; SHUTTING_DOWN
   */
  async *read(target: LogTarget, options: LogOptions): AsyncGenerator<readonly LogRecord[]> {
    const cancel = new AbortController()
    const signal = AbortSignal.any([options.signal, cancel.signal, this.#closing.signal])
    const follow = options.follow && (options.untilMs ?? Infinity) > this.#components.clock.wallMs()
    const read = new LogRead(this.#components, target, { ...options, follow, signal })
    const { merge, failures } = read
    const onAbort = (): void => merge.fail(signal.reason)
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
    const stopWatching = read.start()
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
}

/** The state of one request. */
class LogRead {
  // Without the final Z, timestamps of any precision sort as text.
  readonly merge = new LogMerge<LogRecord>(({ timestamp }) => timestamp.slice(0, -1))
  /** Why lines are missing, by node ID. */
  readonly failures = new Map<string, string>()
  readonly #components: LogReaderComponents & LineSources
  readonly #target: LogTarget
  readonly #options: LogOptions
  /** Aborted when it is time to stop following because of `untilMs`. */
  readonly #end = new AbortController()
  /** The tasks that are queued to be read. */
  #queue: Task[] = []
  #seen = new Set<string>()
  #followedCount = 0

  constructor(
    components: LogReaderComponents & LineSources,
    target: LogTarget,
    options: LogOptions,
  ) {
    this.#components = components
    this.#target = target
    this.#options = options
  }

  /** Adds the tasks to the merge. Returns a function that stops watching for new ones. */
  start(): () => void {
    const { store, clock } = this.#components
    const { follow, untilMs } = this.#options
    const tasks = this.#newTasks()
    const isFollowed = (task: Task): boolean => follow && !isTerminal(task.status.state)
    this.#queue = tasks.filter((task) => !isFollowed(task))
    for (let count = 0; count < MERGED_LOGS_MAX; count += 1) this.#readNext()
    if (!follow) {
      this.merge.seal()
      return () => {}
    }
    for (const task of tasks.filter(isFollowed)) {
      this.merge.addBacklog((onCaughtUp) => this.#follow(task, { ...this.#options, onCaughtUp }))
    }
    this.#sealIfComplete()
    if (untilMs !== undefined) {
      this.#endAt(untilMs + UNTIL_GRACE_MS).catch((error: unknown) => this.merge.fail(error))
    }
    const timer = clock.after(BACKLOG_WAIT_MS, () => this.merge.stopOrdering())
    const unsubscribe = store.onCommit((commit) => {
      if (affectsTarget(commit, this.#target, store)) this.#followNewTasks()
    })
    return () => {
      timer.cancel()
      unsubscribe()
    }
  }

  #readNext(): void {
    const task = this.#queue.shift()
    if (task === undefined || this.#options.signal.aborted) return
    this.merge.addBacklog((onCaughtUp) => this.#readQueued(task, { ...this.#options, onCaughtUp }))
  }

  async *#readQueued(task: Task, options: LineOptions): AsyncGenerator<readonly LogRecord[]> {
    yield* this.#readTask(task, options)
    this.#readNext()
  }

  #followNewTasks(): void {
    if (this.#end.signal.aborted) return
    // `tail` does not apply to tasks that start later: all of their output is new.
    const { tail: _tail, ...options } = this.#options
    for (const task of this.#newTasks()) {
      this.merge.add(this.#follow(task, { ...options, onCaughtUp: () => {} }))
    }
    this.#sealIfComplete()
  }

  #newTasks(): Task[] {
    const { store } = this.#components
    const tasks = tasksOf(store, this.#target, this.#options.shown)
    const added = tasks.filter(({ id }) => !this.#seen.has(id))
    // A task is hidden while it yields to its standby, and must not be read again afterwards.
    const stored = [...this.#seen].filter((id) => store.get('tasks', id) !== undefined)
    this.#seen = new Set([...stored, ...tasks.map(({ id }) => id)])
    return added
  }

  #sealIfComplete(): void {
    const hasItsTask = 'taskId' in this.#target && this.#seen.size > 0
    if (hasItsTask || isTargetRemoved(this.#components.store, this.#target)) this.merge.seal()
  }

  async #endAt(wallMs: number): Promise<void> {
    const { clock } = this.#components
    while (clock.wallMs() < wallMs) {
      if (!(await pause(clock, wallMs - clock.wallMs(), this.#options.signal))) return
    }
    this.#end.abort(new SwarmError('ABORTED', 'logs: the requested period is over'))
    this.merge.seal()
  }

  async *#follow(task: Task, options: LineOptions): AsyncGenerator<readonly LogRecord[]> {
    if (this.#followedCount >= FOLLOWED_LOGS_MAX) throw tooManyLogsError()
    this.#followedCount += 1
    yield* this.#readTask(task, options)
    this.#followedCount -= 1
  }

  #readTask(task: Task, options: LineOptions): AsyncGenerator<readonly LogRecord[]> {
    // The other logs should not wait for a connection that is likely to time out.
    const node = this.#components.store.get('nodes', task.nodeId)
    if (node?.status.state === 'down') options.onCaughtUp()
    return options.follow ? this.#keepReading(task, options) : this.#readOnce(task, options)
  }

  async *#readOnce(task: Task, options: LineOptions): AsyncGenerator<readonly LogRecord[]> {
    try {
      for await (const lines of readTaskLines(this.#components, task, options)) {
        yield toLogRecords(task, lines)
      }
    } catch (error) {
      if (!options.signal.aborted) this.#addFailure(task, describeFailure(task, error))
    }
  }

  async *#keepReading(task: Task, options: LineOptions): AsyncGenerator<readonly LogRecord[]> {
    const { clock } = this.#components
    const signal = AbortSignal.any([options.signal, this.#end.signal])
    let after: Position | undefined
    let warned = false
    do {
      try {
        const attempt = { ...options, after, signal }
        for await (const lines of readTaskLines(this.#components, task, attempt)) {
          warned = false
          after = lines.reduce(advance, after)
          yield toLogRecords(task, lines)
        }
        if (!signal.aborted) return
      } catch (error) {
        if (signal.aborted) break
        options.onCaughtUp()
        const failure = describeFailure(task, error)
        if (failure !== undefined && !warned) {
          warned = true
          yield toLogRecords(task, [gapNotice(failure, clock.wallMs())])
        }
        if (!this.#mayStillWrite(task)) {
          this.#addFailure(task, failure)
          return
        }
      }
    } while (await pause(clock, FOLLOW_RETRY_MS, signal))
    // The node has not ended its log at `untilMs`, so ask it for the remaining lines.
    if (!options.signal.aborted) yield* this.#readOnce(task, { ...options, follow: false, after })
  }

  #addFailure(task: Task, failure: string | undefined): void {
    if (failure !== undefined) this.failures.set(task.nodeId, failure)
  }

  /** Whether a task whose log is currently unreadable may still produce output. */
  #mayStillWrite(task: Task): boolean {
    const current = this.#components.store.get('tasks', task.id)
    return current !== undefined && !isTerminal(current.status.state)
  }
}

function advance(position: Position | undefined, { time }: LogLine): Position {
  return { time, count: time === position?.time ? position.count + 1 : 1 }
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

/**
 * Describes why a task's log could not be read, in Docker's wording where Docker has any. Returns
 * undefined if there is no log, because the task has not started or has been deleted.
 */
function describeFailure(task: Task, error: unknown): string | undefined {
  if (!isSwarmError(error)) throw error
  if (error.code === 'NOT_FOUND') return undefined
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
    `logs: cannot follow more than ${FOLLOWED_LOGS_MAX} tasks; name fewer services, or a task`,
  )
}
