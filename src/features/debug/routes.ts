/** A manager chooses the task and relays the request. The task's node does everything else. */
import { Readable, type Duplex } from 'node:stream'
import { requireManager, requireWriter } from '../../api/access/manager.ts'
import type { OverrideOutbox } from '../../api/access/override-outbox.ts'
import type { ApiComponents } from '../../api/components.ts'
import { relayToNode } from '../../api/nodes/node-requests.ts'
import { lookupForNewImage } from '../../api/services/image-lookup.ts'
import { isUnresolvedError, pinTemplate, resolveReference } from '../../api/services/image-pin.ts'
import { wallTimeText } from '../../base/clock.ts'
import { SwarmError, ignoreCode, isSwarmError, preconditionError } from '../../base/errors.ts'
import { printableLine } from '../../base/printable.ts'
import { prefetchActions } from '../../control/commands/prefetch.ts'
import { decode } from '../../http/decode.ts'
import type { Reply } from '../../http/reply.ts'
import { jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { FRAMED_TYPE, frame } from '../../http/stream-frames.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import { ORIGIN_CHARACTERS_MAX } from '../../store/audit/audit-event.ts'
import { features, requiredRelease } from '../../store/features.ts'
import { imageCopyId } from '../../store/tables/image-copies.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { slotName } from '../../store/task-names.ts'
import { debugBody, type DebugBody } from './api-types.ts'
import { createDebugContainer } from './debug-container.ts'
import { STREAMS } from './frames.ts'
import { runSession } from './session.ts'
import { chooseTask } from './task-choice.ts'

/** How long a node may take to fetch an image that the user has named. */
const IMAGE_KEPT_MS = 24 * 3_600_000

export interface DebugComponents {
  readonly runtimes: Runtimes
  readonly openOutbox: () => Promise<OverrideOutbox | undefined>
}

type Components = ApiComponents & DebugComponents

export function debugRoutes(components: Components): readonly Route[] {
  return [
    skeinRoute('POST /skein/debug/{target}', 'change', async (request) => {
      const body = decode(debugBody, await jsonBody(request))
      const swarm = components.context() ?? requireManager(components)
      if (!features(swarm.store).debugSessions) {
        const release = requiredRelease('debugSessions')
        const problem = `debug needs Skein ${release} or later on every node`
        throw preconditionError(`${problem}; to see which lack it, run: skein swarm upgrade`)
      }
      const task = chooseTask(components, swarm, parameter(request, 'target'))
      if (task.nodeId === swarm.nodeId) return await debugHere(components, request, task, body)
      const node = swarm.store.get('nodes', task.nodeId)
      if (node !== undefined && components.swarm.status().controlAvailable)
        return await relay(components, request, { task, node }, body)
      const location = `${slotName(task)} runs on node ${node?.description.hostname ?? task.nodeId}`
      throw preconditionError(`${location}; run the command on that node or on a manager`)
    }),
  ]
}

async function relay(
  components: Components,
  request: ApiRequest,
  { task, node }: { readonly task: Task; readonly node: Node },
  body: DebugBody,
): Promise<Reply> {
  const Image = body.Image && (await assignImage(components, request, node, body.Image))
  const bytes = Buffer.from(JSON.stringify({ ...body, Image }))
  return await relayToNode(components, node, {
    method: 'POST',
    path: `/skein/debug/${task.id}`,
    headers: { connection: 'Upgrade', upgrade: 'tcp', 'content-length': String(bytes.length) },
    body: Readable.from([bytes]),
    caller: request.caller ?? { user: '', access: 'change' },
    signal: request.signal,
  }).catch((cause: unknown) => {
    if (!isSwarmError(cause, 'UNAVAILABLE')) throw cause
    const { hostname } = node.description
    const problem = `${slotName(task)} runs on node ${hostname}, which is unreachable`
    throw new SwarmError('UNAVAILABLE', `${problem}; run the command on that node`, { cause })
  })
}

/**
 * Peers serve a worker only the images that are assigned to it, so this records a prefetch. If that
 * is impossible, the node may still have the image. Returns the reference for the node.
 */
async function assignImage(
  components: Components,
  request: ApiRequest,
  node: Node,
  Image: string,
): Promise<string> {
  const { store, propose } = requireWriter(components, request)
  if (!components.swarm.freshness().isCurrent) return Image
  const options = { signal: request.signal, lookup: lookupForNewImage(components) }
  const found = await resolveReference(components, Image, options).catch((error: unknown) => {
    if (!isUnresolvedError(error)) throw error
  })
  if (found === undefined) return Image
  const image = pinTemplate({ ContainerSpec: { Image } }, found).ContainerSpec.Image
  if (store.get('imageCopies', imageCopyId(node.id, image)) !== undefined) return image
  const keptUntil = wallTimeText(components.clock.wallMs() + IMAGE_KEPT_MS)
  const actions = prefetchActions(store, { image, nodes: [node], keptUntil })
  await propose(actions).catch(ignoreCode('ALREADY_EXISTS', 'NO_LEADER', 'TIMED_OUT'))
  return image
}

async function debugHere(
  components: Components,
  request: ApiRequest,
  task: Task,
  body: DebugBody,
): Promise<Reply> {
  const outbox = await components.openOutbox()
  if (outbox === undefined)
    throw new SwarmError('UNAVAILABLE', "debug: cannot record the session; see the daemon's log")
  const target = components.containers.find(task.id)
  const { id, warnings } = await createDebugContainer(components, request, target, body)
  const command = body.Image === undefined ? 'debug' : `debug --image ${body.Image}`
  outbox.add({
    at: wallTimeText(components.clock.wallMs()),
    user: request.requester.user,
    command: command.slice(0, ORIGIN_CHARACTERS_MAX),
    override: 'debug',
    taskId: task.id,
    name: slotName(task),
    acceptsStale: false,
  })
  const notes = warnings.map((warning) => `WARNING: ${warning}`)
  if (body.Cmd === undefined && body.ConsoleSize !== undefined) {
    const location = `${slotName(task)} on ${components.describe().hostname}`
    notes.push(`Debugging ${location}. ${filesHint(task)}`)
  }
  const lineEnd = body.ConsoleSize === undefined ? '\n' : '\r\n'
  const proxy = (connection: Duplex): Promise<void> => {
    for (const note of notes)
      connection.write(frame(STREAMS.stderr, Buffer.from(printableLine(note) + lineEnd)))
    return runSession(components, { id, task, connection, signal: request.signal })
  }
  return { type: 'session', contentType: FRAMED_TYPE, isFramed: true, proxy }
}

function filesHint({ spec, status }: Task): string {
  const pid = spec.RunOptions?.processes === 'host' ? status.container?.pid : 1
  return `Its files are in /proc/${pid}/root.`
}
