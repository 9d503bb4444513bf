/**
 * Serves logs in Docker's stream format: each record has an 8-byte header (stream, three zeros,
 * length), except with a terminal. Details follow the timestamp. Source: Docker Engine API, "Stream
 * format".
 */
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { STACK_LABEL, type TaskSpec } from '../../store/specs/spec.ts'
import { findService, findTask } from '../lookup.ts'
import { requireManager } from '../access/manager.ts'
import type { LogOptions, LogRecord, LogTarget, StackTarget } from '../../logs/interfaces.ts'
import type { StoreView } from '../../store/view.ts'
import { byName, nameList } from '../../base/wording.ts'
import type { ApiComponents } from '../components.ts'
import type { Reply } from '../../http/reply.ts'
import { flag, timeParameter, parameter, type ApiRequest } from '../../http/request.ts'
import { route, skeinRoute, type Route } from '../../http/router.ts'
import { FRAME_STREAMS, frame, streamType, textFrames } from '../../http/stream-frames.ts'
import { currentTaskFilter } from '../standbys/standby-view.ts'
import { fittedName } from '../../store/specs/object-names.ts'

type Components = Pick<
  ApiComponents,
  'swarm' | 'context' | 'observed' | 'containers' | 'operations' | 'logs' | 'features'
>

export function logRoutes(components: Components): readonly Route[] {
  return [
    route('GET', '/services/{id}/logs', 'read', (request) => {
      const { store } = requireManager(components)
      const service = findService(store, parameter(request, 'id'))
      const target = { serviceId: service.id }
      return taskLogs(components, request, { target, spec: service.spec.TaskTemplate })
    }),
    route('GET', '/tasks/{id}/logs', 'read', async (request) => {
      const { store } = requireManager(components)
      const view = components.observed?.() ?? store
      const task = findTask(view, parameter(request, 'id'), await currentTaskFilter(components))
      return await taskLogs(components, request, { target: { taskId: task.id }, spec: task.spec })
    }),
    skeinRoute('GET /skein/stacks/{name}/logs', 'read', (request) => {
      const { store } = requireManager(components)
      const target = stackTarget(store, parameter(request, 'name'), request.query.getAll('service'))
      return taskLogs(components, request, { target })
    }),
  ]
}

export function containerLogRoutes(components: Components): readonly Route[] {
  return [
    route('GET', '/containers/{name}/logs', 'read', (request) =>
      containerLogs(components, request),
    ),
  ]
}

function containerLogs({ containers, operations }: Components, request: ApiRequest): Reply {
  const container = containers.find(parameter(request, 'name'))
  const records = operations.logs(container, logOptions(request))
  const { TTY: isTerminal = false } = container.task.spec.ContainerSpec
  return logReply(request, { records, isTerminal, hasOrigin: false })
}

/**
 * Finds a stack's services by their full names or by their names in the stack file.
 * @throws NOT_FOUND
 */
function stackTarget(store: StoreView, stack: string, requested: readonly string[]): StackTarget {
  const names = store
    .list('services')
    .flatMap(({ spec }) => (spec.Labels?.[STACK_LABEL] === stack ? spec.Name : []))
  if (names.length === 0) throw new SwarmError('NOT_FOUND', `nothing found in stack: ${stack}`)
  const services = requested.map((name) => {
    const found = [`${stack}_${name}`, name]
      .map((candidate) => fittedName('services', candidate))
      .find((candidate) => names.includes(candidate))
    if (found !== undefined) return found
    const known = nameList(names.map((full) => full.replace(`${stack}_`, '')).toSorted(byName), 20)
    throw new SwarmError('NOT_FOUND', `stack ${stack} has no service ${name}; it has ${known}`)
  })
  return { stack, services }
}

async function taskLogs(
  components: Components,
  request: ApiRequest,
  { target, spec }: { readonly target: LogTarget; readonly spec?: TaskSpec },
): Promise<Reply> {
  const shown = await currentTaskFilter(components)
  const records = components.logs.read(target, { ...logOptions(request), shown })
  const isTerminal = spec?.ContainerSpec.TTY === true
  return logReply(request, { records, isTerminal, hasOrigin: flag(request, 'details') })
}

/** Log records and how to format them. */
interface LogOutput {
  readonly records: AsyncIterable<readonly LogRecord[]>
  readonly isTerminal: boolean
  /** Whether each line identifies its task. */
  readonly hasOrigin: boolean
}

function logReply(
  request: ApiRequest,
  { records, isTerminal: terminal, hasOrigin: details }: LogOutput,
): Reply {
  return {
    type: 'stream',
    status: 200,
    contentType: streamType(request, terminal),
    chunks: encode(records, {
      terminal,
      timestamps: flag(request, 'timestamps'),
      details,
      signal: request.signal,
    }),
  }
}

/**
 * Parses the log options from the query.
 * @throws INVALID_ARGUMENT with Docker's message if neither stream is requested
 */
function logOptions(request: ApiRequest): LogOptions {
  const stdout = flag(request, 'stdout')
  const stderr = flag(request, 'stderr')
  if (!stdout && !stderr) {
    throw new SwarmError('INVALID_ARGUMENT', 'Bad parameters: you must choose at least one stream')
  }
  const tail = request.query.get('tail') ?? ''
  const sinceMs = timeParameter(request, 'since') ?? 0
  // Fractional seconds are inexact, and may fall just short of the intended millisecond.
  const untilMs = Math.floor((timeParameter(request, 'until') ?? 0) + 0.001)
  return {
    stdout,
    stderr,
    follow: flag(request, 'follow'),
    ...(/^\d+$/.test(tail) ? { tail: Number(tail) } : {}),
    ...(sinceMs === 0 ? {} : { sinceMs }),
    ...(untilMs === 0 ? {} : { untilMs }),
    signal: request.signal,
  }
}

interface LogFormat {
  readonly terminal: boolean
  readonly timestamps?: boolean
  readonly details?: boolean
}

interface EncodeOptions extends LogFormat {
  readonly signal: AbortSignal
}

async function* encode(
  records: AsyncIterable<readonly LogRecord[]>,
  options: EncodeOptions,
): AsyncGenerator<Uint8Array> {
  try {
    for await (const batch of records) yield encodeRecords(batch, options)
    // The records also end when the daemon stops. Report an error in that case, so that the client
    // does not mistake it for the end of the log.
    options.signal.throwIfAborted()
  } catch (error) {
    if (!isSwarmError(error)) throw error
    const payload = Buffer.from(`Error grabbing logs: ${errorText(error)}\n`)
    yield options.terminal ? payload : frame(FRAME_STREAMS.error, payload)
    // Without frames, the only way to make the client fail is to abort the response.
    if (options.terminal) throw error
  }
}

/** Encodes records as frames, or as plain text for a terminal. */
export function encodeRecords(records: readonly LogRecord[], format: LogFormat): Uint8Array {
  const payloads = records.map((record) => ({
    stream: record.stream,
    text: prefix(record, format) + record.line,
  }))
  if (!format.terminal) return textFrames(payloads)
  return Buffer.from(payloads.map(({ text }) => text).join(''))
}

function prefix(record: LogRecord, { timestamps, details }: LogFormat): string {
  const time = timestamps === true ? `${record.timestamp} ` : ''
  const origin =
    details === true
      ? `com.docker.swarm.node.id=${record.nodeId},com.docker.swarm.service.id=` +
        `${record.serviceId},com.docker.swarm.task.id=${record.taskId} `
      : ''
  return time + origin
}
