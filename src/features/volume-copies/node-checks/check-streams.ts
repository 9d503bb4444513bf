/**
 * Carries a check over the mesh. It uses a stream, because fetching an image has no time limit and
 * must end when the manager gives up. The request is the header, and the answer is JSON.
 */
import { errorText, isSwarmError, invalidArgument, SwarmError } from '../../../base/errors.ts'
import type { Duplex } from '../../../mesh/interfaces.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import { hostnameOf } from '../../../control/volumes/move-text.ts'
import type { FeatureNode } from '../../../daemon/feature.ts'
import { CHECK_STREAM } from '../methods.ts'
import { CheckClient } from './check-client.ts'
import type { CheckRequest } from './check-messages.ts'
import { CheckServer } from './check-server.ts'

const ANSWER_BYTES_MAX = 64 * 1024

interface MemberChecks {
  readonly client: CheckClient
  readonly serve: (request: CheckRequest, stream: Duplex) => Promise<void>
}

/** Builds both sides of the checks for a member. @throws UNAVAILABLE */
export function openChecks(
  { base, engine, swarm, api }: FeatureNode,
  member: SwarmMember,
): MemberChecks {
  const services = swarm.attachment
  if (services === undefined) throw new SwarmError('UNAVAILABLE', 'the node is still starting')
  const server = new CheckServer({
    ...engine,
    member,
    containers: api.containers,
    admission: services.admission,
    checkHostPorts: (task) => services.checkHostPorts(task),
  })
  const ask = (nodeId: string, request: CheckRequest, signal: AbortSignal): Promise<unknown> => {
    if (nodeId === member.nodeId) return server.answer(request, signal)
    const open = () => member.mesh.openStream(nodeId, CHECK_STREAM, request, { signal })
    return receiveAnswer(hostnameOf(member.store, nodeId), open, signal)
  }
  return {
    client: new CheckClient({ ...base, ...engine, member, ask }),
    serve: (request, stream) => sendAnswer(stream, (signal) => server.answer(request, signal)),
  }
}

/** Writes the result of `answer`, whose signal aborts if the stream is reset. */
async function sendAnswer(
  stream: Duplex,
  answer: (signal: AbortSignal) => Promise<unknown>,
): Promise<void> {
  const controller = new AbortController()
  void stream.closed().then((error) => controller.abort(error))
  await stream.write(Buffer.from(JSON.stringify(await answer(controller.signal))))
}

/** Opens a stream and reads its answer. @throws UNAVAILABLE, which names the node */
async function receiveAnswer(
  hostname: string,
  open: () => Promise<Duplex>,
  signal: AbortSignal,
): Promise<unknown> {
  try {
    return await readAnswer(await open(), signal)
  } catch (error) {
    signal.throwIfAborted()
    const reason = isSwarmError(error, 'UNIMPLEMENTED') ? 'it is still starting' : errorText(error)
    const message = `node ${hostname} did not answer a check: ${reason}`
    throw new SwarmError('UNAVAILABLE', message, { cause: error })
  }
}

async function readAnswer(stream: Duplex, signal: AbortSignal): Promise<unknown> {
  const reset = (): void => stream.abort(new SwarmError('ABORTED', 'check: no longer needed'))
  signal.addEventListener('abort', reset, { once: true })
  try {
    signal.throwIfAborted()
    let bytes = Buffer.alloc(0)
    for await (const chunk of stream.source) {
      bytes = Buffer.concat([bytes, chunk])
      if (bytes.length > ANSWER_BYTES_MAX) throw invalidArgument('the answer is too long')
    }
    return JSON.parse(bytes.toString('utf8'))
  } finally {
    signal.removeEventListener('abort', reset)
    reset()
  }
}
