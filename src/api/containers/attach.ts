/**
 * Implements `docker attach`, which connects to the streams of a container's main process, and
 * `docker wait`.
 */
import { SwarmError } from '../../base/errors.ts'
import { AttachedClients } from './attached-clients.ts'
import { proxySession } from './stream-proxy.ts'
import { isUp } from './container-filters.ts'
import type { ContainerOperations, NodeContainer } from './container-ports.ts'
import { parseDetachKeys } from './detach-keys.ts'
import type { ApiComponents } from '../ports.ts'
import { empty, errorJson } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { flag, parameter } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import { streamType } from '../http/stream-frames.ts'
import { sizeParameter } from './exec.ts'

const CONDITIONS = ['not-running', 'next-exit', 'removed'] as const

interface AttachComponents {
  readonly operations: ContainerOperations
  readonly clients: AttachedClients
}

export function attachRoutes(components: ApiComponents): readonly Route[] {
  const { operations, containers } = components
  if (operations === undefined) return []
  const find = (request: ApiRequest): NodeContainer => containers.find(parameter(request, 'name'))
  const dependencies = { operations, clients: new AttachedClients() }
  return [
    route('POST', '/containers/{name}/attach', 'change', (request) =>
      attach(dependencies, find(request), request),
    ),
    route('POST', '/containers/{name}/resize', 'change', async (request) => {
      await operations.resize(find(request), sizeParameter(request))
      return empty()
    }),
    route('POST', '/containers/{name}/wait', 'change', (request) =>
      wait(dependencies, find(request), request),
    ),
  ]
}

async function attach(
  { operations, clients }: AttachComponents,
  container: NodeContainer,
  request: ApiRequest,
): Promise<Reply> {
  const { query, signal } = request
  const { task, local } = container
  if (local === undefined && !isUp(container)) {
    return errorJson(409, 'You cannot attach to a stopped container, start it first')
  }
  if (await operations.isFrozen(container)) {
    return errorJson(409, 'You cannot attach to a paused container, unpause it first')
  }
  const { TTY: hasTerminal = false } = task.spec.ContainerSpec
  const detachKeys = hasTerminal ? parseDetachKeys(query.get('detachKeys') ?? '') : undefined
  // If the container is not running yet, this promise resolves when it starts. The client starts
  // the container only after our reply, so the promise must not be awaited here in that case.
  const attached = operations.attach(container, { signal })
  if (isUp(container)) await attached
  return {
    type: 'session',
    contentType: streamType(request, hasTerminal),
    proxy: async (connection) => {
      const proxied = proxySession(connection, await attached, {
        hasInput: flag(request, 'stdin'),
        hasOutput: flag(request, 'stdout'),
        hasErrors: flag(request, 'stderr'),
        detachKeys,
        signal,
      })
      await clients.track(container.id, proxied, signal)
    },
  }
}

/**
 * Handles `docker wait`. The headers are sent immediately, because clients wait for them before
 * starting the container. `docker run` uses `next-exit` or `removed`, so those conditions also wait
 * for the output to reach attached clients.
 */
function wait(
  { operations, clients }: AttachComponents,
  container: NodeContainer,
  request: ApiRequest,
): Reply {
  const text = request.query.get('condition') || 'not-running'
  const condition = CONDITIONS.find((candidate) => candidate === text)
  if (condition === undefined) {
    throw new SwarmError('INVALID_ARGUMENT', `invalid condition: ${JSON.stringify(text)}`)
  }
  const exitCode = operations.waitForExit(container, { condition, signal: request.signal })
  const body = async function* (): AsyncGenerator<string> {
    const code = await exitCode
    const failure = condition === 'not-running' ? undefined : await clients.failure(container.id)
    const error = failure === undefined ? null : { Message: `the output is incomplete: ${failure}` }
    yield `${JSON.stringify({ StatusCode: code, Error: error })}\n`
  }
  // If the client disconnects before the stream starts, nothing awaits `exitCode`.
  exitCode.catch(() => {})
  return { type: 'stream', status: 200, contentType: 'application/json', chunks: body() }
}
