/** The manager chooses a task and records the access, and the task's node makes the connection. */
import { Readable, type Duplex } from 'node:stream'
import { auditTaskUse } from '../../api/access/audit-event.ts'
import type { ApiComponents } from '../../api/components.ts'
import { BoundedMap } from '../../base/bounded-map.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { json, type Reply } from '../../http/reply.ts'
import { parameter, readBody, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { FRAMED_TYPE, failureNotice } from '../../http/stream-frames.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import { TaskDirectories } from '../../runtime/task-directory.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { slotName } from '../../store/task-names.ts'
import { relayFrames } from './framed-relay.ts'
import { runningTasks } from './task-choice.ts'
import { connectToTask } from './task-socket.ts'

/** How many of a service's tasks one connection tries. */
const ATTEMPTS_MAX = 3

/**
 * A user's connections to one port of one task are recorded once in this time. A browser would
 * otherwise push everything else out of the audit log.
 */
const AUDIT_INTERVAL_MS = 600_000

/** How many recorded accesses are remembered. A forgotten one is recorded again. */
const AUDITED_MAX = 1_000

export interface PortForwardComponents {
  readonly runtimes: Runtimes
}

type Components = ApiComponents & PortForwardComponents

export function portForwardRoutes(components: Components): readonly Route[] {
  const auditedAtMs = new BoundedMap<string, number>(AUDITED_MAX)
  const audit = ({ requester }: ApiRequest, task: Task, port: number): void => {
    const key = `${requester.user} ${task.id} ${port}`
    const nowMs = components.clock.monotonicMs()
    if (nowMs - (auditedAtMs.get(key) ?? -Infinity) < AUDIT_INTERVAL_MS) return
    auditedAtMs.set(key, nowMs)
    const origin = { user: requester.user, command: `port-forward ${port}` }
    auditTaskUse(components, task.id, origin, () => auditedAtMs.delete(key))
  }
  return [
    skeinRoute('POST /skein/port-forward/{target}/check', 'change', (request) => {
      const [task] = runningTasks(components, parameter(request, 'target'))
      return json({ Task: slotName(task), Node: nodeName(components, task) })
    }),
    skeinRoute('POST /skein/port-forward/{target}/connect', 'change', async (request) => {
      const [target, port] = [parameter(request, 'target'), requestedPort(request)]
      // The server for relayed requests has no `remoteContainers`, and is given a task's ID.
      if (components.remoteContainers === undefined) {
        return await connectHere(components, request, target, port)
      }
      const errors: unknown[] = []
      for (const task of runningTasks(components, target).slice(0, ATTEMPTS_MAX)) {
        audit(request, task, port)
        try {
          return await connectAnywhere(components, request, task, port)
        } catch (error) {
          if (!isSwarmError(error) || request.signal.aborted) throw error
          errors.push(error)
        }
      }
      throw errors[0]
    }),
  ]
}

function requestedPort({ query }: ApiRequest): number {
  const text = query.get('port') ?? ''
  if (/^[1-9]\d{0,4}$/.test(text) && Number(text) <= 65_535) return Number(text)
  throw new SwarmError('INVALID_ARGUMENT', `port "${text}": must be a number from 1 to 65535`)
}

function nodeName(components: Components, { nodeId }: Task): string {
  return components.context()?.store.get('nodes', nodeId)?.description.hostname ?? nodeId
}

/** @throws UNAVAILABLE, FAILED_PRECONDITION, or UNIMPLEMENTED if the task's node is too old */
export async function connectAnywhere(
  components: Components,
  request: ApiRequest,
  task: Task,
  port: number,
): Promise<Reply> {
  const { remoteContainers } = components
  if (remoteContainers === undefined || task.nodeId === components.context()?.nodeId) {
    return await connectHere(components, request, task.id, port)
  }
  const node = nodeName(components, task)
  const forwarding = remoteContainers.forward(task.nodeId, {
    method: 'POST',
    path: `/skein/port-forward/${task.id}/connect?port=${port}`,
    headers: { connection: 'Upgrade', upgrade: 'tcp', 'content-length': '0' },
    body: Readable.from([]),
    caller: request.caller ?? { user: '', access: 'change' },
    signal: request.signal,
    nodeName: node,
  })
  const reply = await forwarding.catch((error: unknown) => {
    if (!isSwarmError(error, 'UNAVAILABLE')) throw error
    // The mesh's own message names only a stream and a node ID.
    const problem = `cannot reach task ${slotName(task)} on node ${node}`
    throw new SwarmError('UNAVAILABLE', `${problem}; to check the node, run: skein status`)
  })
  if (reply.type !== 'bytes') return reply
  const body = await readBody(Readable.from(reply.chunks ?? []))
  const { message } = JSON.parse(Buffer.from(body).toString()) as { readonly message: string }
  throw new SwarmError('FAILED_PRECONDITION', message)
}

/** @throws NOT_FOUND, FAILED_PRECONDITION */
async function connectHere(
  { containers, runtimes, dataDirectory }: Components,
  { signal }: ApiRequest,
  taskId: string,
  port: number,
): Promise<Reply> {
  const { task } = containers.find(taskId)
  if (task.status.state !== 'running') {
    throw new SwarmError('FAILED_PRECONDITION', `task ${slotName(task)} is not running`)
  }
  const executor = await runtimes.of(new TaskDirectories(dataDirectory).path(task.id))
  const socket = await connectToTask(task, { port, executor }, signal)
  const proxy = async (session: Duplex): Promise<void> => {
    try {
      await relayFrames(socket, session)
    } catch (error) {
      // Either side may drop a connection, which is not an error of the daemon.
      const text = `port ${port} of ${slotName(task)}: ${errorText(error)}`
      if (session.writable) session.write(failureNotice(true, text))
    }
  }
  return { type: 'session', contentType: FRAMED_TYPE, isFramed: true, proxy }
}
