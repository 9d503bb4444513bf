/** `docker kill`, `pause`, `unpause`, `top`, `stats`, `diff`, and the logs of one container. */
import { cpus } from 'node:os'
import { readFile } from 'node:fs/promises'
import { delay, wallTimeText } from '../../base/clock.ts'
import { ignoreCode, isSwarmError } from '../../base/errors.ts'
import { isStopRequest, signalNumber } from '../../formats/signals.ts'
import { isUp } from '../../containers/container-state.ts'
import type { ContainerOperations, NodeContainer } from '../../containers/interfaces.ts'
import { usageJson, type UsageSample } from './stats-json.ts'
import type { ApiComponents } from '../components.ts'
import { assertSafePsArguments } from '../access/reader-view.ts'
import { empty, json, errorJson, type Reply } from '../../http/reply.ts'
import { flag, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'

/** Interval between two lines of `stats`, the same as Docker's. */
const STATS_INTERVAL_MS = 1_000

const CHANGE_KINDS = { modified: 0, added: 1, deleted: 2 } as const

type OperationComponents = Pick<ApiComponents, 'containers' | 'operations' | 'lifecycle' | 'clock'>

export function containerOperationRoutes(components: OperationComponents): readonly Route[] {
  const { operations, containers } = components
  const find = (request: ApiRequest): NodeContainer => containers.find(parameter(request, 'name'))
  return [
    route('POST', '/containers/{name}/kill', 'change', (request) =>
      kill(components, find(request), request),
    ),
    route('POST', '/containers/{name}/pause', 'change', (request) =>
      setPaused(operations, find(request), true),
    ),
    route('POST', '/containers/{name}/unpause', 'change', (request) =>
      setPaused(operations, find(request), false),
    ),
    {
      ...route('GET', '/containers/{name}/top', 'read', (request) =>
        top(operations, find(request), request),
      ),
      assertReaderQuery: assertSafePsArguments,
    },
    route('GET', '/containers/{name}/stats', 'read', (request) => {
      return stats(components, find(request), request)
    }),
    route('GET', '/containers/{name}/changes', 'read', async (request) => {
      const changes = await operations.changes(find(request))
      return json(changes.map(({ path, kind }) => ({ Path: path, Kind: CHANGE_KINDS[kind] })))
    }),
  ]
}

function notRunningReply({ id }: NodeContainer): Reply {
  return errorJson(409, `container ${id} is not running`)
}

async function top(
  operations: ContainerOperations,
  container: NodeContainer,
  { query }: ApiRequest,
): Promise<Reply> {
  if (!isUp(container)) return notRunningReply(container)
  const table = await operations.processes(container, query.get('ps_args') ?? '')
  return json({ Titles: table.titles, Processes: table.rows })
}

/** As in Docker, the response to SIGKILL is sent when the container has exited. */
async function kill(
  { operations, lifecycle }: OperationComponents,
  container: NodeContainer,
  request: ApiRequest,
): Promise<Reply> {
  const signalName = request.query.get('signal') || 'KILL'
  const isFatal = signalNumber(signalName) === signalNumber('KILL')
  const subject = `cannot kill container: ${parameter(request, 'name')}`
  const notRunning = errorJson(409, `${subject}: container ${container.id} is not running`)
  if (!isUp(container)) return notRunning
  if (container.local?.status === 'restarting') {
    // There is no process to signal, so the request can only stop the restarts.
    if (!isStopRequest(signalName, container.task.spec.ContainerSpec.StopSignal)) return notRunning
    await lifecycle.stop(container.id, { signalName, graceMs: isFatal ? 0 : undefined })
    return empty(204)
  }
  const send = (): Promise<void> => operations.kill(container, signalName)
  try {
    await (isFatal ? untilExited(operations, container, send) : send())
  } catch (error) {
    if (isSwarmError(error, 'FAILED_PRECONDITION')) return notRunning
    throw error
  }
  return empty(204)
}

/** Calls `stop` and waits for the exit. It subscribes first, so that it cannot miss the exit. */
export async function untilExited(
  operations: ContainerOperations,
  container: NodeContainer,
  stop: () => Promise<void>,
): Promise<void> {
  const watch = new AbortController()
  const options = { condition: 'not-running', signal: watch.signal } as const
  try {
    await Promise.all([operations.waitForExit(container, options), stop()])
  } finally {
    watch.abort()
  }
}

async function setPaused(
  operations: ContainerOperations,
  container: NodeContainer,
  isPausing: boolean,
): Promise<Reply> {
  if (!isUp(container)) return notRunningReply(container)
  if (await operations.setPaused(container, isPausing)) return empty(204)
  return errorJson(409, `Container ${container.id} is ${isPausing ? 'already' : 'not'} paused`)
}

type StatsComponents = Pick<ApiComponents, 'clock'> & OperationComponents

/**
 * Sends one line of stats per second, or a single line if the client does not want a stream. Each
 * line includes the previous sample, because clients display the difference between samples.
 */
function stats(components: StatsComponents, container: NodeContainer, request: ApiRequest): Reply {
  const isStream = !request.query.has('stream') || flag(request, 'stream')
  const isOneShot = flag(request, 'one-shot')
  const lines = async function* (): AsyncGenerator<string> {
    let previous = isStream || isOneShot ? undefined : await takeSample(components, container)
    for (;;) {
      if (previous !== undefined) await delay(components.clock, STATS_INTERVAL_MS, request.signal)
      const current = await takeSample(components, container)
      yield `${JSON.stringify(usageJson(container, current, previous))}\n`
      if (!isStream) return
      previous = current
    }
  }
  return { type: 'stream', status: 200, contentType: 'application/json', chunks: lines() }
}

async function takeSample(
  { operations, clock }: OperationComponents,
  container: NodeContainer,
): Promise<UsageSample> {
  const [usage, hostCpuNs] = await Promise.all([readUsage(operations, container), readHostCpuNs()])
  const at = wallTimeText(clock.wallMs())
  return { at, usage, hostCpuNs, processors: cpus().length }
}

/**
 * Reads the container's resource usage. Returns undefined if the container is not running, which
 * Docker reports as zeros.
 */
async function readUsage(
  operations: ContainerOperations,
  container: NodeContainer,
): Promise<UsageSample['usage']> {
  return await operations.usage(container).catch(ignoreCode('FAILED_PRECONDITION'))
}

/**
 * Returns the total CPU time of all processors in nanoseconds. /proc/stat counts in `USER_HZ`
 * ticks, 100 per second.
 */
async function readHostCpuNs(): Promise<number> {
  const [, ...fields] =
    (await readFile('/proc/stat', 'latin1')).split('\n', 1)[0]?.split(/ +/) ?? []
  return fields.slice(0, 8).reduce((sum, ticks) => sum + Number(ticks), 0) * 1e7
}
