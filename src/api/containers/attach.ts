/**
 * Implements `docker attach`, which connects to the streams of a container's main process, and
 * `docker wait`.
 */
import { once } from 'node:events'
import type { Duplex } from 'node:stream'
import { SwarmError } from '../../base/errors.ts'
import type { ProcessSession } from '../../runtime/operations/process-session.ts'
import { AttachedClients } from './attached-clients.ts'
import { proxySession } from './stream-proxy.ts'
import { isUp } from '../../containers/container-state.ts'
import type { ContainerOperations, NodeContainer } from '../../containers/interfaces.ts'
import { parseDetachKeys } from './detach-keys.ts'
import type { ApiComponents } from '../components.ts'
import { empty, errorJson, type Reply } from '../../http/reply.ts'
import { flag, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { streamType } from '../../http/stream-frames.ts'
import type { LogRecord } from '../../logs/interfaces.ts'
import { encodeRecords } from '../services/log-routes.ts'
import { sizeParameter } from './exec.ts'
import { rejectUnlessRunning } from './running-container.ts'
import { containerEvent } from '../../containers/local-events.ts'
import { portConflictIn } from '../../base/port-holder.ts'
import { maybeFind } from '../../containers/container-wait.ts'

const CONDITIONS = ['not-running', 'next-exit', 'removed'] as const

interface AttachComponents extends Pick<ApiComponents, 'containers' | 'operations' | 'events'> {
  readonly clients: AttachedClients
}

export function attachRoutes(
  components: Pick<ApiComponents, 'containers' | 'operations' | 'events'>,
): readonly Route[] {
  const { operations, containers, events } = components
  const find = (request: ApiRequest): NodeContainer => containers.find(parameter(request, 'name'))
  const dependencies = { operations, containers, events, clients: new AttachedClients() }
  return [
    route('POST', '/containers/{name}/attach', 'change', (request) =>
      attach(dependencies, find(request), request),
    ),
    route('POST', '/containers/{name}/resize', 'change', async (request) => {
      const size = sizeParameter(request)
      const container = find(request)
      if (!isUp(container)) return errorJson(409, `container ${container.id} is not running`)
      await operations.resize(container, size)
      return empty()
    }),
    route('POST', '/containers/{name}/wait', 'change', (request) =>
      wait(dependencies, find(request), request),
    ),
  ]
}

async function attach(
  { operations, clients, events }: AttachComponents,
  container: NodeContainer,
  request: ApiRequest,
): Promise<Reply> {
  const { query, signal } = request
  const detachKeys = parseDetachKeys(query.get('detachKeys') ?? '')
  const rejection = isUp(container)
    ? await rejectUnlessRunning(operations, container, 'attach')
    : undefined
  if (rejection !== undefined) return rejection
  // A stopped standalone container can be attached to, because it can start again.
  const isStreaming = flag(request, 'stream') && (isUp(container) || container.local !== undefined)
  if (flag(request, 'stream') && !isStreaming && !flag(request, 'logs')) {
    return errorJson(409, 'You cannot attach to a stopped container, start it first')
  }
  // If the container is not running yet, this promise resolves when it starts. The client starts
  // the container only after our reply, so the promise must not be awaited here in that case.
  const attached = isStreaming ? attachUnlessRemoved(operations, container, signal) : undefined
  // The error is thrown below, unless the client has left by then.
  attached?.catch(() => {})
  const running = isUp(container) ? await attached : undefined
  const { TTY: hasTerminal = false } = container.task.spec.ContainerSpec
  const [stdout, stderr] = [flag(request, 'stdout'), flag(request, 'stderr')]
  const isFramed = !hasTerminal
  const proxy = async (connection: Duplex): Promise<void> => {
    if (flag(request, 'logs')) {
      const records = operations.logs(container, { stdout, stderr, follow: false, signal })
      const options = { isFramed, untilMs: running?.attachedAtMs, signal }
      await replayLogs(connection, records, options).catch((error: unknown) => {
        attached?.then((session) => session?.hangUp()).catch(() => {})
        throw error
      })
    }
    const session = await attached?.catch(async (error: Error) => {
      // The container starts even if the client could not be attached.
      if (!signal.aborted) await clients.track(container.id, Promise.reject(error), signal)
      throw error
    })
    if (session === undefined) {
      // Unread input would keep the connection from closing.
      connection.resume()
      return
    }
    const proxied = proxySession(connection, session, {
      hasInput: flag(request, 'stdin'),
      hasOutput: stdout,
      hasErrors: stderr,
      isFramed,
      detachKeys: hasTerminal ? detachKeys : undefined,
      onDetach: () => events.emit(containerEvent(container, 'detach')),
      signal,
    })
    await clients.track(container.id, proxied, signal)
    // The session is still open if the client has pressed the detach keys.
    if (!signal.aborted) session.hangUp()
  }
  events.emit(containerEvent(container, 'attach'))
  return { type: 'session', contentType: streamType(request, hasTerminal), isFramed, proxy }
}

/** Attaches to a container. Returns undefined if it is removed before it starts. */
async function attachUnlessRemoved(
  operations: ContainerOperations,
  container: NodeContainer,
  requestSignal: AbortSignal,
): Promise<ProcessSession | undefined> {
  if (isUp(container)) return operations.attach(container, { signal: requestSignal })
  const finished = new AbortController()
  const signal = AbortSignal.any([requestSignal, finished.signal])
  const removed = operations.waitForExit(container, { condition: 'removed', signal })
  try {
    return await Promise.race([
      operations.attach(container, { signal }),
      removed.then(() => undefined),
    ])
  } finally {
    finished.abort()
  }
}

interface ReplayOptions {
  readonly isFramed: boolean
  /** Later records are skipped, because the session delivers them. */
  readonly untilMs: number | undefined
  readonly signal: AbortSignal
}

async function replayLogs(
  connection: Duplex,
  records: AsyncIterable<readonly LogRecord[]>,
  { isFramed, untilMs = Infinity, signal }: ReplayOptions,
): Promise<void> {
  for await (const batch of records) {
    const earlier = batch.filter(({ timestamp }) => !(Date.parse(timestamp) > untilMs))
    const hasCapacity = connection.write(encodeRecords(earlier, { terminal: !isFramed }))
    if (!hasCapacity) await once(connection, 'drain', { signal })
  }
}

/**
 * Handles `docker wait`. The headers are sent immediately, because clients wait for them before
 * starting the container. `docker run` uses `next-exit` or `removed`, so those conditions also wait
 * for the output to reach attached clients.
 */
function wait(
  { operations, containers, events, clients }: AttachComponents,
  container: NodeContainer,
  request: ApiRequest,
): Reply {
  const text = request.query.get('condition') || 'not-running'
  const condition = CONDITIONS.find((candidate) => candidate === text)
  if (condition === undefined) {
    throw new SwarmError('INVALID_ARGUMENT', `invalid condition: ${JSON.stringify(text)}`)
  }
  let SkeinWarning: string | undefined
  // The container may be gone by the time the wait ends.
  const unsubscribe = events.subscribe(({ id, action }) => {
    if (id !== container.id || action !== 'die') return
    SkeinWarning = portConflictIn(maybeFind(containers, id)?.task.status.err)
  })
  const exitCode = operations.waitForExit(container, { condition, signal: request.signal })
  const delivery = condition === 'not-running' ? undefined : clients.failure(container.id, exitCode)
  const body = async function* (): AsyncGenerator<string> {
    const [code, failure] = await Promise.all([exitCode, delivery])
    const error = failure === undefined ? null : { Message: `the output is incomplete: ${failure}` }
    yield `${JSON.stringify({ StatusCode: code, Error: error, SkeinWarning })}\n`
  }
  // If the client disconnects before the stream starts, nothing awaits these promises.
  void Promise.allSettled([exitCode, delivery]).then(unsubscribe)
  return { type: 'stream', status: 200, contentType: 'application/json', chunks: body() }
}
