/** Serves the logs of this node's tasks to managers (`log-protocol.ts`). */
import type { Agent } from '../agent/agent.ts'
import type { LogLine, LogQuery } from '../runtime/output/task-log.ts'
import { SwarmError } from '../base/errors.ts'
import type { Duplex } from '../mesh/interfaces.ts'
import { encodeFrame } from '../mesh/streams/frames.ts'
import { encodeLines, type LogRequest } from './log-protocol.ts'

/** Each holds files open. @limit logs Concurrent log streams from a node to others. */
export const SERVED_LOGS_MAX = 256

/** The source of this node's logs. */
export type LocalLogs = Pick<Agent, 'readLogs'>

/**
 * Reads the log of a local task. Partial lines are returned as whole lines, because they will be
 * merged with other tasks' output.
 * @yields non-empty batches in log order
 * @throws NOT_FOUND
 */
export async function* readLocalLog(
  agent: LocalLogs,
  request: LogRequest,
  { signal, onCaughtUp }: Required<Pick<LogQuery, 'signal' | 'onCaughtUp'>>,
): AsyncGenerator<readonly LogLine[]> {
  const { taskId, stdout, stderr, follow, tail, since, untilMs } = request
  const query = { follow, signal, tail, since, untilMs, onCaughtUp }
  for await (const lines of agent.readLogs(taskId, query)) {
    const selected = lines
      .filter(({ stream }) => (stream === 'stdout' ? stdout : stderr))
      .map((line) => (line.isPartial === true ? wholeLine(line) : line))
    if (selected.length > 0) yield selected
  }
}

function wholeLine({ stream, time, line }: LogLine): LogLine {
  return { stream, time, line }
}

/** Handles `agent.logs` streams. */
export class LogServer {
  readonly #agent: LocalLogs
  readonly #closing = new AbortController()
  #activeStreams = 0

  constructor(components: { readonly agent: LocalLogs }) {
    this.#agent = components.agent
  }

  /** Serves one stream. @throws NOT_FOUND, RESOURCE_EXHAUSTED */
  async serve(request: LogRequest, stream: Duplex): Promise<void> {
    if (this.#activeStreams >= SERVED_LOGS_MAX) {
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        `logs: this node has reached the limit of ${SERVED_LOGS_MAX} open logs`,
      )
    }
    this.#activeStreams += 1
    const cancel = new AbortController()
    void abortAtEnd(stream, cancel)
    const signal = AbortSignal.any([cancel.signal, this.#closing.signal])
    const onCaughtUp = async (): Promise<void> => {
      if (request.marksBacklog === true) await stream.write(encodeFrame(new Uint8Array(0)))
    }
    try {
      for await (const lines of readLocalLog(this.#agent, request, { signal, onCaughtUp })) {
        await stream.write(encodeLines(lines, request))
      }
      if (this.#closing.signal.aborted) throw this.#closing.signal.reason as Error
    } finally {
      this.#activeStreams -= 1
    }
  }

  /** Cancels all streams that are being served. */
  close(): void {
    this.#closing.abort(new SwarmError('SHUTTING_DOWN', 'logs: the node is stopping'))
  }
}

/**
 * Aborts `cancel` when the incoming stream ends. The requester never sends data, so the end of its
 * stream means that it has disconnected. Never rejects.
 */
async function abortAtEnd(stream: Duplex, cancel: AbortController): Promise<void> {
  try {
    const incoming = stream.source[Symbol.asyncIterator]()
    while ((await incoming.next()).done !== true) continue
  } catch {
    // A reset or lost stream is treated like one that ended.
  }
  cancel.abort(new SwarmError('ABORTED', 'logs: the reader disconnected'))
}
