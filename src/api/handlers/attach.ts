/** `docker attach`: the streams of a container's own program; and `wait`, for its end. */
import { SwarmError } from '../../base/errors.ts'
import { carrySession } from '../carry-session.ts'
import { isUp } from '../container-filters.ts'
import type { ContainerWork, NodeContainer } from '../container-ports.ts'
import { detachSequence } from '../detach-keys.ts'
import type { ApiComponents } from '../ports.ts'
import { empty, refusal } from '../reply.ts'
import type { Reply } from '../reply.ts'
import { flag, parameter } from '../request.ts'
import type { ApiRequest } from '../request.ts'
import { route } from '../router.ts'
import type { Route } from '../router.ts'
import { streamType } from '../stream-frames.ts'
import { sizeParameter } from './exec.ts'

/** What `wait` may wait for. */
const CONDITIONS = ['not-running', 'next-exit', 'removed'] as const

/** Routes of containers' own streams, and of their end. */
export function attachRoutes(components: ApiComponents): readonly Route[] {
  const { work, containers } = components
  if (work === undefined) return []
  const find = (request: ApiRequest): NodeContainer => containers.find(parameter(request, 'name'))
  return [
    route('POST', '/containers/{name}/attach', 'change', (request) =>
      attach(work, find(request), request),
    ),
    route('POST', '/containers/{name}/resize', 'change', async (request) => {
      await work.resize(find(request), sizeParameter(request))
      return empty()
    }),
    route('POST', '/containers/{name}/wait', 'change', (request) =>
      wait(work, find(request), request),
    ),
  ]
}

async function attach(
  work: ContainerWork,
  container: NodeContainer,
  request: ApiRequest,
): Promise<Reply> {
  const { query, signal } = request
  const { task, local } = container
  if (local === undefined && !isUp(container)) {
    return refusal(409, 'You cannot attach to a stopped container, start it first')
  }
  if (await work.isFrozen(container)) {
    return refusal(409, 'You cannot attach to a paused container, unpause it first')
  }
  const { TTY: hasTerminal = false } = task.spec.ContainerSpec
  const detachKeys = hasTerminal ? detachSequence(query.get('detachKeys') ?? '') : undefined
  // Of one that does not run yet it resolves at its start, for which the client waits for us.
  const attached = work.attach(container, { signal })
  if (isUp(container)) await attached
  return {
    type: 'session',
    contentType: streamType(request, hasTerminal),
    carry: async (connection) => {
      await carrySession(connection, await attached, {
        hasInput: flag(request, 'stdin'),
        hasOutput: flag(request, 'stdout'),
        hasErrors: flag(request, 'stderr'),
        detachKeys,
        signal,
      })
    },
  }
}

/** The headers go at once: a client that waits for them starts the container next. */
function wait(work: ContainerWork, container: NodeContainer, request: ApiRequest): Reply {
  const text = request.query.get('condition') || 'not-running'
  const condition = CONDITIONS.find((one) => one === text)
  if (condition === undefined) {
    throw new SwarmError('INVALID_ARGUMENT', `invalid condition: ${JSON.stringify(text)}`)
  }
  const ended = work.ended(container, { condition, signal: request.signal })
  const answer = async function* (): AsyncGenerator<string> {
    yield `${JSON.stringify({ StatusCode: await ended, Error: null })}\n`
  }
  // Who goes before that gets no answer.
  ended.catch(() => {})
  return { type: 'stream', status: 200, contentType: 'application/json', chunks: answer() }
}
