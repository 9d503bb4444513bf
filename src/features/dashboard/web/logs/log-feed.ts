/** Collects the lines of one or more log streams, and publishes them a few times a second. */
import type { Api } from '../api/api.ts'
import { Observable } from '../observable.ts'
import { taskName } from '../swarm/states.ts'
import type { SwarmState } from '../swarm/swarm-state.ts'
import { LINES_MAX, LogBuffer, type LogLine } from './log-buffer.ts'
import { LogDecoder, type LogRecord } from './log-decoder.ts'
import { LogPositions } from './log-positions.ts'

const PUBLISH_MS = 250
/** Lines that arrive this soon after the first one of a response count as its backlog. */
const BACKLOG_MS = 2_000
const TAIL_MIN = 20
const NOT_FOUND = 404
/** The start of a notice that the daemon inserts into a log. */
const DAEMON_NOTICE = /^skein: (?=lines (?:are|may be) missing here)/
const RESUMED_TEXT = 'lines may be missing or repeated here: the log was interrupted'

export interface LogSource {
  /** The path of the service, task or container: `/tasks/ID`. */
  readonly path: string
  /** Absent for a service, whose lines name their tasks. */
  readonly taskId?: string
}

export interface LogSnapshot {
  readonly lines: readonly LogLine[]
  /** The number of lines so far, including those that have been dropped. */
  readonly received: number
}

interface FollowOptions {
  /** The number of tasks that share the buffer. */
  readonly tasks: number
  /** Called when the response ends. There is no reason if the log is complete. */
  readonly onEnd: (reason: string | undefined) => void
}

export class LogFeed {
  readonly snapshot = new Observable<LogSnapshot>({ lines: [], received: 0 })
  readonly #api: Api
  readonly #swarm: Observable<SwarmState>
  readonly #buffer = new LogBuffer()
  readonly #positions = new LogPositions()
  /** The tasks whose latest line is a notice, which the daemon repeats in every response. */
  readonly #notified = new Set<string>()
  #backlog = { firstId: 0, untilMs: 0 }
  #isPublishing = false

  constructor(api: Api, swarm: Observable<SwarmState>) {
    this.#api = api
    this.#swarm = swarm
  }

  /** Follows a log from where this feed left it. Returns a function that stops. */
  follow({ path, taskId }: LogSource, { tasks, onEnd }: FollowOptions): () => void {
    const hasDetails = taskId === undefined
    const decoder = new LogDecoder({ hasDetails })
    const tail = Math.max(TAIL_MIN, Math.floor(LINES_MAX / 2 / Math.max(1, tasks)))
    const query = `stdout=1&stderr=1&follow=1&timestamps=1&details=${Number(hasDetails)}`
    let failure: string | undefined
    let isFirst = true
    const receive = (records: readonly LogRecord[]): void => {
      for (const record of records) {
        if (record.stream === 'error') failure = record.text.replace('Error grabbing logs: ', '')
        else this.#add(hasDetails ? record : { ...record, taskId })
      }
    }
    this.#positions.rewind(taskId)
    return this.#api.stream(`${path}/logs?${query}&tail=${tail}`, {
      onData: (chunk) => {
        if (isFirst) this.#beginBacklog()
        isFirst = false
        receive(decoder.push(chunk))
      },
      onEnd: (error) => {
        if (error === undefined) receive(decoder.end())
        // The log has been deleted together with its task.
        const reason = error?.status === NOT_FOUND ? undefined : (failure ?? error?.message)
        onEnd(reason && this.#withNodeNames(reason))
      },
    })
  }

  #beginBacklog(): void {
    const nowMs = performance.now()
    const { firstId, untilMs } = this.#backlog
    this.#backlog = {
      firstId: nowMs < untilMs ? firstId : this.#buffer.received,
      untilMs: nowMs + BACKLOG_MS,
    }
  }

  #add(record: LogRecord): void {
    const { taskId, stream, text } = record
    if (stream === 'stderr' && DAEMON_NOTICE.test(text)) {
      const notice = this.#withNodeNames(text.replace(DAEMON_NOTICE, ''))
      if (!this.#notified.has(taskId)) this.#append({ ...record, text: notice }, 'notice')
      this.#notified.add(taskId)
      return
    }
    const result = this.#positions.advance(record)
    if (result === 'repeated') return
    if (result === 'after-gap') {
      this.#append({ ...record, text: RESUMED_TEXT, isTruncated: false }, 'notice')
    }
    this.#notified.delete(taskId)
    this.#append(record, stream === 'stderr' ? stream : 'stdout')
  }

  #append({ taskId, time, text, isTruncated }: LogRecord, stream: LogLine['stream']): void {
    this.#buffer.add({ time, text, isTruncated, stream, origin: this.#originOf(taskId) })
    if (this.#isPublishing) return
    this.#isPublishing = true
    const isBacklog = performance.now() < this.#backlog.untilMs
    setTimeout(() => {
      this.#isPublishing = false
      if (isBacklog) this.#buffer.sortFrom(this.#backlog.firstId)
      this.snapshot.set({ lines: this.#buffer.snapshot(), received: this.#buffer.received })
    }, PUBLISH_MS)
  }

  #originOf(taskId: string): string {
    const swarm = this.#swarm.value
    const task = swarm.tasks.get(taskId)
    if (task === undefined) return taskId.slice(0, 12)
    const node = task.Slot === 0 ? undefined : swarm.nodes.get(task.NodeID)
    return taskName(task, swarm) + (node === undefined ? '' : `@${node.Name}`)
  }

  #withNodeNames(text: string): string {
    return text.replaceAll(/\b[a-z\d]{25}\b/g, (id) => this.#swarm.value.nodes.get(id)?.Name ?? id)
  }
}
